package slot

import (
	"math"
	"strings"
	"testing"
	"time"
)

const someCluster = "1f3c9a2e-5b7d-4c1a-9e00-3d2f1a0b9c8d"

func TestApplicationName_TruncationPreservesClusterIDAndLeaseNumber(t *testing.T) {
	for _, c := range []struct {
		base, cluster string
		epoch         uint64
		want          string
	}{
		{"kafkasync shop/orders", someCluster, 12, "kafkasync shop/orders 1f3c9a2e.12"},
		{"kafkasync " + strings.Repeat("x", 60), someCluster, 12, "kafkasync " + strings.Repeat("x", 41) + " 1f3c9a2e.12"},
		{"kafkasync", someCluster, math.MaxUint64, "kafkasync 1f3c9a2e.18446744073709551615"},
		{"kafkasync läden", "c", 1, "kafkasync l??den c.1"},
		{"", someCluster, 1, " 1f3c9a2e.1"},
	} {
		got := applicationName(c.base, c.cluster, c.epoch)
		if got != c.want || len(got) > 63 {
			t.Errorf("got %q of %d bytes, want %q", got, len(got), c.want)
		}
		run, ok := parseApplicationName(got)
		if !ok || !strings.HasPrefix(c.cluster, run.cluster) || run.epoch != c.epoch {
			t.Errorf("%q: got cluster %q, epoch %d and %t, want a prefix of %q and %d",
				got, run.cluster, run.epoch, ok, c.cluster, c.epoch)
		}
	}

	for _, name := range []string{
		"", "psql", "kafkasync", "kafkasync shop/orders", "a b", "a .1",
		"a b.", "a b.01", "a b.-1", "a b.x", "a.1 b", "1f3c9a2e.1",
	} {
		if run, ok := parseApplicationName(name); ok {
			t.Errorf("%q: got %+v, want it rejected", name, run)
		}
	}
}

func TestIsEarlierRunOfPipeline_RequiresSamePipelineAndOlderLease(t *testing.T) {
	long := "kafkasync " + strings.Repeat("x", 60)
	ours := applicationName("kafkasync shop/orders", someCluster, 10)
	for _, c := range []struct {
		name, reader, ours string
		want               bool
	}{
		{"an earlier run", applicationName("kafkasync shop/orders", someCluster, 9), ours, true},
		{"this run", ours, ours, false},
		{"a later run", applicationName("kafkasync shop/orders", someCluster, 11), ours, false},
		{"another cluster", applicationName("kafkasync shop/orders", "0"+someCluster, 9), ours, false},
		{"another pipeline", applicationName("kafkasync shop/users", someCluster, 9), ours, false},
		{"a pipeline whose name begins alike", applicationName("kafkasync shop/order", someCluster, 9), ours, false},
		{"a longer one", applicationName("kafkasync shop/orders2", someCluster, 9), ours, false},
		{"another program", "psql", ours, false},
		{"a name that was cut less", applicationName(long, someCluster, 9), applicationName(long, someCluster, 10), true},
		{"a name that was cut alike", applicationName(long, someCluster, 10), applicationName(long, someCluster, 11), true},
		{
			"a cut name of something else", applicationName(long, someCluster, 9),
			applicationName("kafkasync y"+long, someCluster, 10), false,
		},
	} {
		if got := isEarlierRunOfPipeline(c.reader, c.ours); got != c.want {
			t.Errorf("%s: %q precedes %q: got %t, want %t", c.name, c.reader, c.ours, got, c.want)
		}
	}
}

func FuzzApplication(f *testing.F) {
	f.Add("kafkasync shop/orders", someCluster, uint64(12))
	f.Add("kafkasync läden", "", uint64(math.MaxUint64))
	f.Fuzz(func(t *testing.T, base, cluster string, epoch uint64) {
		if strings.ContainsAny(cluster, " .") || cluster == "" {
			return // not a valid cluster id
		}

		name := applicationName(base, cluster, epoch)
		run, ok := parseApplicationName(name)
		if len(name) > 63 || !ok || run.epoch != epoch || !strings.HasPrefix(cluster, run.cluster) {
			t.Errorf("%q: got %+v and %t, want the same cluster and epoch in at most 63 bytes", name, run, ok)
		}
		if epoch > 0 && !isEarlierRunOfPipeline(applicationName(base, cluster, epoch-1), name) {
			t.Errorf("%q: got false for the previous epoch, want an earlier run", name)
		}
	})
}

func TestSlotRiskOf_ClassifiesRetainedWAL(t *testing.T) {
	const gb = 1 << 30
	for _, c := range []struct {
		name string
		slot State
		keep int64
		want Risk
	}{
		{"healthy, without a limit", State{WALStatus: "reserved", SafeWALSize: -1}, -1 << 20, NoDanger},
		{"healthy, with one", State{WALStatus: "reserved", SafeWALSize: 19 * gb}, 20 * gb, NoDanger},
		{"a tenth left", State{WALStatus: "extended", SafeWALSize: 2*gb - 1}, 20 * gb, LowHeadroom},
		{"a gigabyte left", State{WALStatus: "extended", SafeWALSize: gb - 1}, 5 * gb, LowHeadroom},
		{"half of a small limit left", State{WALStatus: "reserved", SafeWALSize: gb/4 + 1}, gb / 2, NoDanger},
		{"less than half of it", State{WALStatus: "reserved", SafeWALSize: gb/4 - 1}, gb / 2, LowHeadroom},
		{"beyond max_wal_size", State{WALStatus: "extended", SafeWALSize: -1}, -1 << 20, Extended},
		{"beyond the limit", State{WALStatus: "unreserved", SafeWALSize: -5}, gb, Unreserved},
		{
			"an old transaction",
			State{WALStatus: "reserved", SafeWALSize: -1, Restart: 1, ConfirmedFlush: gb + 2},
			-1 << 20, Pinned,
		},
		{"a younger one", State{WALStatus: "reserved", SafeWALSize: -1, Restart: 1, ConfirmedFlush: gb}, -1 << 20, NoDanger},
		{"a slot that is being made", State{WALStatus: "reserved", SafeWALSize: -1, Restart: 1}, -1 << 20, NoDanger},
	} {
		if got := RiskOf(&c.slot, c.keep); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestTimeToSlotInvalidation_IsEstimatedOnlyIfWALRateIsKnown(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		slot State
		want time.Duration
	}{
		"left an hour ago, a quarter used": {
			State{InactiveSince: now.Add(-time.Hour), Retained: 1 << 30, SafeWALSize: 3 << 30}, 3 * time.Hour,
		},
		"read at the moment": {State{Retained: 1 << 30, SafeWALSize: 3 << 30}, 0},
		"left just now":      {State{InactiveSince: now.Add(-time.Second), Retained: 1 << 30, SafeWALSize: 3 << 30}, 0},
		"nothing written":    {State{InactiveSince: now.Add(-time.Hour), SafeWALSize: 3 << 30}, 0},
	} {
		if got := c.slot.TimeToInvalidation(now); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
