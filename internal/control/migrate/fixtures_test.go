package migrate_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

func TestFixtures_UncommittedTailIsCommitted(t *testing.T) {
	t.Parallel()
	forEachCluster(t, func(c *cluster, f *fixture) {
		leader := c.upgradeAllBut(f.Middle)
		c.start(f.Middle)
		c.checkState(leader)
	})
}

func TestFixtures_UncommittedTailIsDiscarded(t *testing.T) {
	t.Parallel()
	forEachCluster(t, func(c *cluster, f *fixture) {
		leader := c.upgradeAllBut(f.Longest)
		c.start(f.Longest)
		c.checkState(leader)
	})
}

func TestFixtures_WipedNodeGetsOldSnapshot(t *testing.T) {
	t.Parallel()
	forEachCluster(t, func(c *cluster, f *fixture) {
		if err := os.RemoveAll(filepath.Join(c.dir, f.Shortest)); err != nil {
			c.t.Fatal(err)
		}
		c.checkCatchUpBySnapshot(f.Shortest)
	})
}

func TestFixtures_LaggingNodeGetsOldSnapshot(t *testing.T) {
	t.Parallel()
	forEachCluster(t, func(c *cluster, _ *fixture) {
		dir := filepath.Join(c.dir, "c")
		if err := os.RemoveAll(dir); err != nil {
			c.t.Fatal(err)
		}
		if err := os.Rename(dir+"-early", dir); err != nil {
			c.t.Fatal(err)
		}
		c.checkCatchUpBySnapshot("c")
	})
}

func forEachCluster(t *testing.T, test func(*cluster, *fixture)) {
	t.Helper()
	forEachFixture(t, func(t *testing.T, f *fixture) {
		synctest.Test(t, func(t *testing.T) { test(newCluster(t, f), f) })
	})
}

// upgradeAllBut starts two nodes, and lets their leader migrate. Only the node with the longer log
// can win the election.
func (c *cluster) upgradeAllBut(late string) (leader string) {
	c.t.Helper()
	f := c.fixture
	early := slices.DeleteFunc([]string{f.Longest, f.Middle, f.Shortest}, func(id string) bool { return id == late })
	c.start(early...)

	leader = early[0]
	c.barrier(leader)
	return leader
}

func (c *cluster) checkCatchUpBySnapshot(late string) {
	c.t.Helper()
	leader := c.upgradeAllBut(late)
	old := c.snapshot(leader)

	c.start(late)
	if !bytes.Equal(c.snapshot(late), old) {
		c.t.Errorf("node %s has not received the snapshot that the release wrote on node %s", late, leader)
	}
	c.checkState(leader)
}

// checkState compares the states of all nodes with each other, and with the release's report.
func (c *cluster) checkState(leader string) {
	t := c.t
	t.Helper()
	old := decodeSnapshot(t, c.snapshot(leader))

	c.barrier(leader)
	c.pass(time.Second) // the followers learn of the last commit
	encoded := c.nodes[leader].EncodedState()
	for id, n := range c.nodes {
		if got := n.EncodedState(); !bytes.Equal(got, encoded) {
			t.Errorf("the states differ:\nnode %s: %q\nnode %s: %q", id, got, leader, encoded)
		}
	}

	s := decodeSnapshot(t, encoded)
	want := c.fixture.Reports[leader]
	if s.Format() != format.Number || s.ClusterID() != want.ClusterID {
		t.Errorf("got format %d of cluster %s, want format %d of %s", s.Format(), s.ClusterID(), format.Number, want.ClusterID)
	}

	pipelines := new(state.Lister).Pipelines(s)
	checkPipelines(t, pipelines, want)
	checkGaps(t, pipelines, want, c.fixture.minor)
	checkBackfills(t, pipelines, want)
	checkDrops(t, pipelines, c.fixture)
	checkRebuilds(t, c.nodes[leader], pipelines, want)
	checkDelays(t, old, s, want)
	checkDefinitions(t, old, s)
	checkStores(t, s, c.fixture)
}

func decodeSnapshot(t *testing.T, encoded []byte) *state.State {
	t.Helper()
	s, err := state.DecodeSnapshot(encoded)
	if err != nil {
		t.Fatal(err)
	}
	return &s
}

func checkPipelines(t *testing.T, pipelines []state.Pipeline, reported report) {
	t.Helper()
	if len(pipelines) != len(reported.Pipelines) {
		t.Fatalf("got the pipelines %+v, want %+v", pipelines, reported.Pipelines)
	}

	for _, want := range reported.Pipelines {
		p := pipelines[slices.IndexFunc(pipelines, func(p state.Pipeline) bool { return p.Name == want.Name })]
		if string(p.Position) != want.Position {
			t.Errorf("pipeline %s: got the checkpoint %s, want %s", p.Name, p.Position, want.Position)
		}
		if !p.Paused.Truncate(time.Millisecond).Equal(want.PausedSince) {
			t.Errorf("pipeline %s: got a pause since %s, want %s", p.Name, p.Paused, want.PausedSince)
		}

		var tables []string
		for _, c := range p.Covered {
			tables = append(tables, c.Table)
		}
		checkSameElements(t, "the tables of "+p.Name, tables, want.Tables)
	}
}

func checkGaps(t *testing.T, pipelines []state.Pipeline, reported report, minor int) {
	t.Helper()
	var got []reportedGap
	for _, p := range pipelines {
		for _, g := range p.Gaps {
			var turn reportedTurn // the order of routine repairs depends on it
			if g.Routine() {
				turn.Since = time.Unix(g.Since, 0).UTC()
			}

			got = append(got, reportedGap{p.Name, g.Table, string(g.From), string(g.To), g.Cause, turn})
			if want := expectedKind(g, minor); g.Kind != want {
				t.Errorf("got the gap %+v, want the kind %q", g, want)
			}
		}
	}
	checkSameElements(t, "the gaps", got, reported.Gaps)
}

// routineTable has lost a partition with rows.
const routineTable = "library.loans"

// expectedKind derives a gap's kind from what the generator did to its table, not from its text.
func expectedKind(g source.Gap, minor int) source.GapKind {
	switch {
	case g.Table == routineTable:
		return source.GapPartition
	case g.From != "": // the lost slot; also the recreated table, as long as that had no kind
		return source.GapMissed
	case g.Table == "billing.invoices", g.Table == "ledger.entries":
		return source.GapInitial
	case g.Table == "billing.rates":
		return source.GapRecreated
	case g.Table == "billing.taxes" && minor >= 12: // which can tell that no row was lost
		return source.GapColumns
	case g.Table == "billing.taxes":
		return source.GapMigration
	}
	return source.GapMissed
}

// checkBackfills requires that each running backfill continues where it was, and will close its
// gap. For that, its copy must equal the gap.
func checkBackfills(t *testing.T, pipelines []state.Pipeline, reported report) {
	t.Helper()
	var got []reportedBackfill
	for _, p := range pipelines {
		for _, stored := range p.Backfills {
			var b backfill.Backfill
			if err := json.Unmarshal([]byte(stored.Data), &b); err != nil {
				t.Fatal(err)
			}
			if b.State != backfill.Running {
				continue
			}

			got = append(got, reportedBackfill{stored.ID, p.Name, b.Table, b.For, b.State, b.Rows})
			open := slices.DeleteFunc(slices.Clone(p.Gaps), func(g source.Gap) bool { return g.Table != b.Table })
			checkSameElements(t, "the gaps of the backfill of "+b.Table, b.Gaps, open)
		}
	}

	want := slices.DeleteFunc(slices.Clone(reported.Backfills), func(b reportedBackfill) bool { return b.State != backfill.Running })
	checkSameElements(t, "the running backfills", got, want)
}

// checkDelays requires that the log has unregistered one of the old snapshot's delays. That command
// is accepted only if each bucket write before it has raised the revision, as it once did.
func checkDelays(t *testing.T, old, s *state.State, reported report) {
	t.Helper()
	if got := old.DelayedTopics(); len(got) != len(reported.Delays)+1 {
		t.Errorf("got the delays %+v in the old snapshot, want one more than %+v", got, reported.Delays)
	}

	var got []reportedDelay
	for _, p := range s.DelayedTopics() {
		got = append(got, reportedDelay{p.Topic, p.Delay.Milliseconds()})
	}
	checkSameElements(t, "the delays", got, reported.Delays)
}

// checkDefinitions requires that no definitions are dropped, which would hide a migration that runs
// during the upgrade.
func checkDefinitions(t *testing.T, old, s *state.State) {
	t.Helper()
	for pipeline := range state.DefinitionsBucket().All(old) {
		if state.DefinitionsBucket().Get(s, pipeline) == "" {
			t.Errorf("pipeline %s has lost its definitions", pipeline)
		}
	}
}

// checkStores requires that each store keeps its generation. Another hash would start a reindex.
func checkStores(t *testing.T, s *state.State, f *fixture) {
	t.Helper()
	stores, err := worker.Open(f.config, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer stores.Close(t.Context())

	var groups []string
	for _, store := range stores.All {
		r, err := registry.Decode(state.StoreRecordsBucket().Get(s, store.Name))
		if err != nil || r.Live == nil || r.Next != nil || r.Live.Outdated != "" {
			t.Fatalf("store %s: got %+v and %v, want only a live generation", store.Name, r, err)
		}

		if got, want := store.Definition.Hash, r.Live.Definition.Hash; got != want {
			t.Errorf("store %s: got the hash %s, but its generation has %s", store.Name, got, want)
		}
		groups = append(groups, record.ConsumerGroupName(f.config.Name, store.Name, r.Live.Name))
	}
	checkSameElements(t, "the stores' consumer groups", groups, f.Groups)
}

func checkSameElements[T comparable](t *testing.T, what string, got, want []T) {
	t.Helper()
	isLacking := func(element T) bool { return !slices.Contains(got, element) }
	if len(got) != len(want) || slices.ContainsFunc(want, isLacking) {
		t.Errorf("%s:\ngot  %+v\nwant %+v", what, got, want)
	}
}
