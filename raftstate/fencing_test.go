package raftstate_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// bucketWrites returns each write to a bucket of a lease.
func bucketWrites(ctx context.Context, n *raftstate.Node, l *raftstate.Lease) map[string]func() error {
	texts := []string{"a b"}
	return map[string]func() error{
		"pause":       func() error { return l.SetPipelinePausedSince(ctx, time.Now()) },
		"overflows":   func() error { return l.SaveSlotOverflowTimes(ctx, []time.Time{time.Now()}) },
		"offsets":     func() error { return l.SaveTopicOffsets(ctx, []sink.Topic{{Name: "t"}}) },
		"routes":      func() error { return l.SaveRoutes(ctx, map[string]string{"public.t": "t"}) },
		"query-only":  func() error { return l.SaveQueryOnlyTables(ctx, texts) },
		"truncates":   func() error { return l.SaveTruncatedTables(ctx, texts) },
		"slot":        func() error { return l.SaveSlotClaim(ctx, source.SlotClaim{Name: "s"}) },
		"definitions": func() error { return l.SaveDefinitions(ctx, "tables") },
		"horizon":     func() error { return l.SaveDefinitionsHorizon(ctx, "7") },
		"notices":     func() error { return l.AddNotices(ctx, []source.Notice{{Table: "t", Since: time.Now()}}) },
		"horizons":    func() error { return n.SaveHorizons(ctx, "shop", l.LeaseEpoch(), []source.Horizon{"7"}) },
		"deferred":    func() error { return n.SaveDeferredRows(ctx, "shop", l.LeaseEpoch(), "rows") },
	}
}

func TestLease_OnlyTheNewestWritesToItsBuckets(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	var leases []*raftstate.Lease
	for range 2 {
		holdLease(t, n, "shop", func(_ context.Context, l *raftstate.Lease) error {
			leases = append(leases, l)
			return nil
		})
	}

	before := n.EncodedState()
	for name, write := range bucketWrites(t.Context(), n, leases[0]) {
		if err := write(); !errors.Is(err, raftstate.ErrFenced) || !bytes.Equal(n.EncodedState(), before) {
			t.Errorf("%s, by the deposed lease: got %v, want %v and an unchanged state", name, err, raftstate.ErrFenced)
		}
	}

	for name, write := range bucketWrites(t.Context(), n, leases[1]) {
		before = n.EncodedState()
		if err := write(); err != nil || bytes.Equal(n.EncodedState(), before) {
			t.Errorf("%s, by the newest lease: got %v, want a changed state", name, err)
		}
	}
}

func TestSaveDeferredRows_NeedsALease(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})

	if err := n.SaveDeferredRows(t.Context(), "shop", 0, "rows"); !errors.Is(err, raftstate.ErrFenced) {
		t.Errorf("got %v without an epoch, want %v", err, raftstate.ErrFenced)
	}
}
