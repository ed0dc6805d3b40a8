package state

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/glob"
)

// The first release decodes a pause as a member's delay rules. It must neither stop at the
// pause nor keep a pair in use because of it.
func TestPauseCommand_CanBeDecodedByOldestKafkasyncVersion(t *testing.T) {
	since := time.Date(2026, 12, 1, 8, 30, 0, 123000, time.UTC)
	data := Encode(PauseTimesBucket().BuildPutCommand("shop", since))
	if want := append([]byte{10, 1, 0, 0, 0, 11}, "paused/shop"...); !bytes.HasPrefix(data, want) {
		t.Errorf("got the command %q, want one that begins with %q", data, want)
	}

	s := New()
	for _, c := range []Command{
		GrantLease{Pipeline: "shop", Holder: "a"},
		GrantLease{Pipeline: "other", Holder: "a"},
		PauseTimesBucket().BuildPutCommand("shop", since),
	} {
		decoded, err := Decode(Encode(c))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Apply(decoded); err != nil {
			t.Fatal(err)
		}
	}

	snapshot := EncodeSnapshot(s)
	restored, err := DecodeSnapshot(snapshot)
	if err != nil || snapshot[0] != 3 {
		t.Fatalf("got a snapshot of version %d, %v; want 3, which the first release reads", snapshot[0], err)
	}
	for _, p := range new(Lister).Pipelines(&restored) {
		if paused := p.Name == "shop"; p.Paused.IsZero() == paused || paused && !p.Paused.Equal(since) {
			t.Errorf("pipeline %s: got paused since %v, want only shop, since %v", p.Name, p.Paused, since)
		}
	}

	for _, n := range restored.DelayRules()["paused/shop"] {
		if glob.Match(n.Topics, "products") {
			t.Errorf("got the rule %+v, which matches a topic, want it to match none", n)
		}
	}

	_, err = restored.Apply(PauseTimesBucket().BuildPutCommand("shop", time.Time{}))
	if err != nil || len(restored.DelayRules()) != 0 {
		t.Errorf("got %v and %v, want nothing left of the pause", err, restored.DelayRules())
	}
}

func TestTopicOffsets_EncodingIsBackwardCompatible(t *testing.T) {
	texts := []string{"products 5f2XQw 12,0", "variants  7"}
	data := Encode(TopicOffsetsBucket().BuildPutCommand("shop", texts))
	if want := append([]byte{10, 1, 0, 0, 0, 11}, "topics/shop"...); !bytes.HasPrefix(data, want) {
		t.Errorf("got the command %q, want one that begins with %q", data, want)
	}

	s := New()
	for _, c := range []Command{
		TopicOffsetsBucket().BuildPutCommand("shop", []string{"products 5f2XQw 11,0"}),
		TopicOffsetsBucket().BuildPutCommand("shop", texts),
	} {
		if _, err := s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}

	restored, err := DecodeSnapshot(EncodeSnapshot(s))
	if err != nil {
		t.Fatal(err)
	}
	got := TopicOffsetsBucket().Get(&restored, "shop")
	if !slices.Equal(got, texts) || TopicOffsetsBucket().Get(&restored, "other") != nil {
		t.Errorf("got %q, want %q, and nothing of another pipeline", got, texts)
	}
	for _, n := range restored.DelayRules()["topics/shop"] {
		if glob.Match(n.Topics, "products") || glob.Match(n.Topics, "variants") {
			t.Errorf("got the rule %+v, which matches a topic, want it to match none", n)
		}
	}

	for _, c := range CommandsToDeletePipeline("shop") {
		if _, err := restored.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	if len(restored.DelayRules()) != 0 {
		t.Errorf("got %v, want nothing left of a pipeline that is forgotten", restored.DelayRules())
	}
}

func TestSlotOverflows_SurviveRaftSnapshot(t *testing.T) {
	times := []time.Time{time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC), time.Date(2026, 12, 1, 9, 0, 0, 5, time.UTC)}
	s := New()
	if _, err := s.Apply(SlotOverflowsBucket().BuildPutCommand("shop", times)); err != nil {
		t.Fatal(err)
	}
	restored, err := DecodeSnapshot(EncodeSnapshot(s))
	if err != nil || !slices.Equal(SlotOverflowsBucket().Get(&restored, "shop"), times) {
		t.Errorf("got %v, %v, want %v", SlotOverflowsBucket().Get(&restored, "shop"), err, times)
	}

	for _, forget := range CommandsToDeletePipeline("shop") {
		if _, err := restored.Apply(forget); err != nil {
			t.Fatal(err)
		}
	}
	if left := restored.DelayRules(); len(left) != 0 {
		t.Errorf("got %v after the pipeline was dropped, want nothing", left)
	}
}

func TestStores_EncodingIsBackwardCompatible(t *testing.T) {
	put := StoreRecordsBucket().BuildPutCommand("search", `{"rows":3}`)
	want := []DelayRule{{Topics: ` {"rows":3}`}}
	if put.Member != "stores/search" || !slices.Equal(put.DelayRules, want) {
		t.Errorf("got %+v, want the delay rules %+v of stores/search", put, want)
	}

	s := New()
	for _, c := range []Command{
		put, StoreRecordsBucket().BuildPutCommand("cache", "{}"),
		TopicOffsetsBucket().BuildPutCommand("search", []string{"t 1"}),
		StoreRecordsBucket().BuildPutCommand("cache", ""),
	} {
		if _, err := s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	if got := StoreRecordsBucket().All(&s); len(got) != 1 || got["search"] != `{"rows":3}` {
		t.Errorf("got %q, want only the record of search", got)
	}
}
