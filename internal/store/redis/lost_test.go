package redis_test

import (
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestCountLost_FollowsDeletedAndRestoredKeys(t *testing.T) {
	tier.Set(t, tier.Stores)
	dest, _, client := newFilledTarget(t)

	var docs []target.Document
	for n := range 6000 {
		docs = append(docs, doc(strconv.Itoa(1000+n), 2))
	}
	must(t, write(t, dest, docs...))

	requireCounts := func(counts ...int64) {
		t.Helper()
		for _, want := range counts {
			if got, err := dest.Reader.(target.LossCounter).CountLost(t.Context(), generation); err != nil || got != want {
				t.Fatalf("got %d and %v, want %d", got, err, want)
			}
		}
	}

	must(t, client.Del(t.Context(), "p:1000", "p:1001", "p:6999").Err())
	must(t, client.Set(t.Context(), "p:foreign", "1", 0).Err())
	requireCounts(2, 3, 3, 3)

	must(t, write(t, dest, docs[0], docs[1], docs[5999]))
	requireCounts(1, 0)
}
