package consumer_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

// versioned is a primary and a store that refuses lower versions.
type versioned struct {
	primary map[int64]string
	rows    map[int64]string
	version map[int64]int64 // also of deleted rows
	reject  error           // the error of every write, if set
	asked   int             // how often Stale was called
	atOnce  int             // how many ids Stale returns
}

func newVersioned() *versioned {
	return &versioned{primary: map[int64]string{}, rows: map[int64]string{}, version: map[int64]int64{}, atOnce: 3}
}

// putInStore puts a row into the store, which the primary may not have.
func (v *versioned) putInStore(id, version int64, row string) {
	v.rows[id], v.version[id] = row, version
}

func (v *versioned) write(id, version int64, write func()) error {
	if version >= v.version[id] && v.reject == nil {
		v.version[id] = version
		write()
	}
	return v.reject
}

func (v *versioned) sync() consumer.Sync[int64, string] {
	return consumer.Sync[int64, string]{
		Table: "public.products",
		Load: func(_ context.Context, ids []int64) (map[int64]string, error) {
			found := maps.Clone(v.primary)
			maps.DeleteFunc(found, func(id int64, _ string) bool { return !slices.Contains(ids, id) })
			return found, nil
		},
		Upsert: func(_ context.Context, found []consumer.Item[int64, string]) error {
			var err error
			for _, f := range found {
				err = errors.Join(err, v.write(f.ID, f.Version, func() { v.rows[f.ID] = f.Row }))
			}
			return err
		},
		Delete: func(_ context.Context, missing []consumer.Ref[int64]) error {
			var err error
			for _, m := range missing {
				err = errors.Join(err, v.write(m.ID, m.Version, func() { delete(v.rows, m.ID) }))
			}
			return err
		},
		Stale: func(_ context.Context, version int64) ([]int64, error) {
			v.asked++
			var ids []int64
			for id := range v.rows {
				if v.version[id] < version && len(ids) < v.atOnce {
					ids = append(ids, id)
				}
			}
			return ids, nil
		},
	}
}

// sweep returns the message that ends a backfill which began at the sequence number since.
func sweep(id, since int64) kafkasync.Message {
	m := change(kafkasync.Refreshed, id, 110)
	m.Topic, m.Sweep = "products", since
	return m
}

func TestStaleRowCleanup_RemovesRowsDeletedWithoutMessage(t *testing.T) {
	v := newVersioned()
	for id := range int64(10) {
		v.putInStore(id, 20, "old")
	}
	v.primary[3], v.primary[8] = "three", "eight"
	v.putInStore(50, 300, "newer than the backfill, and not to be looked at")

	consumertest.Run(t, consumer.Config{Topics: []string{"products"}}, v.sync(), func(k *consumertest.Kafka) {
		k.Publish(sweep(3, 100))
	})

	want := map[int64]string{3: "three", 8: "eight", 50: "newer than the backfill, and not to be looked at"}
	if !maps.Equal(v.rows, want) {
		t.Errorf("got %v, want %v", v.rows, want)
	}
	if v.version[8] != 200 || v.version[9] != 200 {
		t.Errorf("got the versions %d and %d of a row that exists and of one that does not, "+
			"want 200, with which the backfill began",
			v.version[8], v.version[9])
	}
}

// A row has changed since the backfill began, and the message about that waits in another
// partition. The sweep loads the row from a replica that does not show the change yet.
func TestStaleRowCleanup_DoesNotLoseUpdateIfReplicaLags(t *testing.T) {
	v := newVersioned()
	v.putInStore(7, 20, "before")
	v.primary[7] = "before"
	waiting := change(kafkasync.Updated, 7, 105)

	s := v.sync()
	if err := s.Handle(t.Context(), []kafkasync.Message{sweep(50, 100)}); err != nil {
		t.Fatal(err)
	}

	v.primary[7] = "after"
	if err := s.Handle(t.Context(), []kafkasync.Message{waiting}); err != nil || v.rows[7] != "after" {
		t.Errorf("got %q (%v), want what the message has loaded", v.rows[7], err)
	}
}

func TestStaleRowCleanup_FailsIfDestinationIgnoresWrite(t *testing.T) {
	v := newVersioned()
	for id := range int64(10) {
		v.putInStore(id, 20, "deleted")
	}

	s := v.sync()
	remove := s.Delete
	s.Delete = func(ctx context.Context, missing []consumer.Ref[int64]) error {
		return remove(ctx, slices.DeleteFunc(missing, func(r consumer.Ref[int64]) bool { return r.ID == 3 }))
	}

	err := s.Handle(t.Context(), []kafkasync.Message{sweep(50, 100)})
	if err == nil || !strings.Contains(err.Error(), "still returns 1 of the rows") || len(v.rows) != 1 {
		t.Errorf("got %v and the rows %v, want a failure, and only row 3 left", err, v.rows)
	}
}

func TestStaleRowCleanup_PassesIfTableIsGone(t *testing.T) {
	v := newVersioned()
	v.putInStore(1, 20, "awaits the truncate")

	s := v.sync()
	s.Load = func(context.Context, []int64) (map[int64]string, error) {
		return nil, consumer.TableGone(errors.New("no such table"))
	}

	if err := s.Handle(t.Context(), []kafkasync.Message{sweep(50, 100)}); err != nil || len(v.rows) != 1 {
		t.Errorf("got %v and the rows %v, want no error and the row kept", err, v.rows)
	}
}

func TestSync_RequiresStaleOrKeepStale(t *testing.T) {
	for name, tt := range map[string]struct {
		stale, keep bool
		want        string // empty if the Sync is valid
	}{
		"neither":   {want: "Sync.Stale must be set"},
		"Stale":     {stale: true},
		"KeepStale": {keep: true},
		"both":      {stale: true, keep: true, want: "cannot both be set"},
	} {
		s := newVersioned().sync()
		s.KeepStale = tt.keep
		if !tt.stale {
			s.Stale = nil
		}

		if err := s.Validate(); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", name, err, tt.want)
		}
	}
}

// Run cannot validate a Sync that another handler calls.
func TestStaleRowCleanup_FailsSweepUnlessDeclined(t *testing.T) {
	v := newVersioned()
	v.putInStore(1, 20, "deleted")
	s := v.sync()
	s.Stale = nil

	err := s.Handle(t.Context(), []kafkasync.Message{sweep(2, 100)})
	if err == nil || !strings.Contains(err.Error(), "Sync.Stale must be set") {
		t.Errorf("got %v, want the sweep to fail", err)
	}

	s.KeepStale = true
	if err := s.Handle(t.Context(), []kafkasync.Message{sweep(2, 100)}); err != nil || len(v.rows) != 1 {
		t.Errorf("with KeepStale: got %v and %v, want no error and the row kept", err, v.rows)
	}
}

func TestSync_DeletesStaleRowsEvenIfLastBackfillMessageIsDeduplicated(t *testing.T) {
	v := newVersioned()
	v.putInStore(1, 20, "deleted")
	v.primary[3] = "three"

	handleAsOneBatch(t, v, "test", sweep(3, 100), change(kafkasync.Updated, 3, 111))
	if want := map[int64]string{3: "three"}; !maps.Equal(v.rows, want) {
		t.Errorf("got %v, want %v", v.rows, want)
	}
}

// Other consumers skip a message addressed to one consumer, so deduplication must never let it
// replace a message that they need.
func TestConsumer_SkipsBackfillMeantForAnotherConsumer(t *testing.T) {
	for name, want := range map[string]int64{"indexer": 220, "cache": 200} {
		t.Run(name, func(t *testing.T) {
			v := newVersioned()
			v.primary[3] = "three"
			second := sweep(3, 90)
			second.For = "indexer"

			handleAsOneBatch(t, v, name, change(kafkasync.Updated, 3, 100), second)
			if v.version[3] != want {
				t.Errorf("got version %d, want %d", v.version[3], want)
			}
		})
	}
}

// handleAsOneBatch makes the consumer get several messages about one row in one batch.
func handleAsOneBatch(t *testing.T, v *versioned, name string, messages ...kafkasync.Message) {
	t.Helper()
	cfg := consumer.Config{Topics: []string{"products"}, Name: name}
	consumertest.Run(t, cfg, v.sync(), func(k *consumertest.Kafka) {
		at := consumertest.PartitionOf(messages[0].Key)
		for i := range messages {
			messages[i].Topic = "products"
		}

		before := messages[0]
		before.Seq, before.Sweep = 1, 0
		v.reject = errors.New("the store is down")
		k.Publish(before)
		k.WantFailing("products", at, v.reject)

		k.Publish(messages...)
		v.reject = nil
		k.Pass(time.Minute)
		k.WantCommitted("products", at, int64(len(messages)+1))
	})
}

// One row that the store refuses must not keep the others from being removed.
func TestStaleRowCleanup_ContinuesAfterRejectedRow(t *testing.T) {
	v := newVersioned()
	for id := range int64(10) {
		v.putInStore(id, 20, "deleted")
	}
	v.primary[3] = "refused"
	s := v.sync()
	s.Upsert = func(_ context.Context, found []consumer.Item[int64, string]) error {
		return consumer.Failed(found[0].Message, errors.New("refused"))
	}

	err := s.Handle(t.Context(), []kafkasync.Message{sweep(50, 100)})
	if err == nil || !strings.Contains(err.Error(), "refused") || len(v.rows) != 1 {
		t.Errorf("got %v and the rows %v, want the refusal and only row 3 left", err, v.rows)
	}
}
