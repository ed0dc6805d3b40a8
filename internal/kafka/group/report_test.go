package group_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

const fullReport = "1 id 3 0 new=5 lost=70 dead-letters=indexer-dead letters-denied blocked ignores-sweeps own-offsets"

// These texts are stored in Kafka.
func TestReport_KeepsItsText(t *testing.T) {
	for text, want := range map[string]group.Report{
		"1 id 3 946684800000":      {TopicID: "id", Partitions: 3, StartTime: 946684800000},
		"1 - 1 0":                  {Partitions: 1},
		"1 id 3 0 skipped=80 sync": {TopicID: "id", Partitions: 3, SkippedTo: 80, Sync: true},
		fullReport: {
			TopicID: "id", Partitions: 3, NewAt: 5, LostTo: 70, DeadLetters: "indexer-dead",
			LettersDenied: true, Blocked: true, IgnoresSweeps: true, OwnOffsets: true,
		},
	} {
		if got, ok := group.ParseReport(text); !ok || got != want || want.String() != text {
			t.Errorf("%q: got %+v, %t and %q, want %+v and the same text", text, got, ok, want.String(), want)
		}
	}
}

func TestParseReport_IgnoresWhatItCannotRead(t *testing.T) {
	got, ok := group.ParseReport("1 id 3 0 later=1 new=-4 lost=x dead-letters=$(reboot) blocked")
	if want := (group.Report{TopicID: "id", Partitions: 3, Blocked: true}); !ok || got != want {
		t.Errorf("got %+v and %t, want %+v", got, ok, want)
	}

	for _, foreign := range []string{"", "host-7", "2 id 3 0", "1 id 3", "1 id x 0 blocked", "1 id 9 0 946684800000"} {
		if got, ok := group.ParseReport(foreign); ok || got != (group.Report{}) {
			t.Errorf("%q: got %+v and %t, want no report", foreign, got, ok)
		}
	}
}

func FuzzParseReport(f *testing.F) {
	f.Add(fullReport)
	f.Fuzz(func(t *testing.T, text string) {
		first, _ := group.ParseReport(text)
		if second, ok := group.ParseReport(first.String()); !ok || second != first {
			t.Errorf("got %+v from %q, want %+v", second, first.String(), first)
		}
	})
}
