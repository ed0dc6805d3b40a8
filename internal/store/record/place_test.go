package record_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

func TestPlaces_NameEveryIndex(t *testing.T) {
	for place, want := range map[string][]string{
		"index p":       {"index p", "its live index p-2", "the unfinished index p-3", "the old index p-1"},
		"index p (p_*)": {"index p (p_*)", "its live index p_2", "the unfinished index p_3", "the old index p_1"},
		"keys p:*":      {"keys p:*"},
	} {
		d := record.Definition{Place: place}
		r := record.Record{
			Retired: []string{"1"},
			Live:    &record.Generation{Name: "2", Definition: d},
			Next:    &record.Generation{Name: "3", Definition: d},
		}

		if got := r.Places(targets.Locate); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
