package deadletter_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func TestOldest_ListsOpenLettersAndReadsEachOnce(t *testing.T) {
	withTopic(t, func(d *topic) {
		d.write(1, letter(change("1", 1)), letter(change("2", 2)))
		d.write(0, letter(change(strings.Repeat("3", 5000), 3)))
		d.write(0, letter(change("4", 4)), resolution("indexer", change("1", 1)))
		d.want(3)

		reader := &grouptest.Scanner{Kafka: d.kafka}
		var fetches []int
		for range 2 {
			letters, err := d.follower.Oldest(t.Context(), reader, "indexer", 2)
			keys := slicesx.Map(letters, func(l deadletter.Letter) string { return l.Key })

			if want := []string{"2", strings.Repeat("3", 200)}; err != nil || !slices.Equal(keys, want) || !letters[1].KeyIsCut {
				t.Fatalf("got %+v and %v, want the keys %q", letters, err, want)
			}
			fetches = append(fetches, reader.Fetches())
		}

		if fetches[0] == 0 || fetches[1] != fetches[0] {
			t.Errorf("got %v fetches after each listing, want none for the second", fetches)
		}
	})
}
