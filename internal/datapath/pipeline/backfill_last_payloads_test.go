package pipeline

import (
	"errors"
	"slices"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func TestLastChanges_FollowOvertakingRowsUntilForgotten(t *testing.T) {
	l := &lastChanges{isKept: func(table string) bool { return table == "kept" }}
	message := func(table string, key int, seq int64) kafkasync.Message {
		return kafkasync.Message{Table: table, Topic: table, Key: []byte(strconv.Itoa(key)), Value: []byte("{}"), Seq: seq}
	}
	record := func(changes ...kafkasync.Message) {
		if err := l.recordBeforePublishing(t.Context(), make(chan struct{}, 1), changes); err != nil {
			t.Fatal(err)
		}
	}

	page := []kafkasync.Message{message("kept", 1, 10), message("kept", 2, 11), message("other", 3, 12)}
	record(message("kept", 1, 5), message("kept", 2, 20), message("kept", 2, 21), message("other", 3, 22))

	sent, err := l.withOvertakenChanges(page)
	got := slicesx.Map(sent, func(m kafkasync.Message) int64 { return m.Seq })
	if want := []int64{10, 11, 12, 21}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got the seqs %v (%v), want %v", got, err, want)
	}

	const tooMany = 2 * maxLastChangesBytes / lastChangeOverhead
	for i := range tooMany {
		record(message("kept", 100+i, int64(100+i)))
	}

	if _, err := l.withOvertakenChanges(page); !errors.Is(err, ErrReadAgain) {
		t.Errorf("got %v for a page that predates all known changes, want ErrReadAgain", err)
	}
	if held := len(l.recent) + len(l.older); held >= tooMany {
		t.Errorf("got %d changes held, want fewer than %d", held, tooMany)
	}
}
