package nodes

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const (
	day          = 24 * time.Hour
	lastingGroup = "indexer"

	churnRounds    = 16
	betweenRounds  = 46 * day
	tablesPerRound = 20
)

// Two years of tables, topics, stores and consumers that come and go. Each day of a running cluster
// would cost minutes, so the nodes are down between two rounds. The last round shows that nodes
// also forget while they run.
//
// Two bounded histories remain: the events, and the newest finished backfills.
func TestChurn_YearsLeaveWhatANewInstallationHas(t *testing.T) {
	tier.Set(t, tier.Simulation)
	random := tier.Random(t)

	synctest.Test(t, func(t *testing.T) {
		c := &churn{churnWorld: newChurnWorld(t, churnRounds*tablesPerRound), random: random}
		defer c.Shutdown()
		defer c.StopProcesses()

		c.Start("a", "b", "c")
		c.AwaitCluster()
		c.useLastingTable()
		c.settle(time.Minute)
		newStatus, newSeries, newState := c.statusLists(), c.series(), c.raftState()

		for round := range churnRounds {
			c.shutDownFor(betweenRounds)
			c.runRound(round == churnRounds-1)
		}

		c.settle(7 * time.Minute)
		if got := c.statusLists(); !maps.Equal(got, newStatus) {
			t.Errorf("got a status with %v, want %v", got, newStatus)
		}
		if got := c.series(); !slices.Equal(got, newSeries) {
			t.Errorf("got series for %q, want %q", got, newSeries)
		}

		c.shutDownFor(8 * day)
		c.settle(12 * time.Minute) // each run remembers the last truncates for ten minutes
		const longerNumbers = 32
		if got := c.raftState(); len(got) > len(newState)+longerNumbers || isAboutPassing(got) {
			t.Errorf("got the state %q, want one like %q", got, newState)
		}

		if log := c.Log.String(); strings.Contains(log, "has lost") || strings.Contains(log, "may miss changes") {
			t.Error("got a loss in the log, want the deleted topics to disturb nothing")
		}
	})
}

// churn drives a churnWorld.
type churn struct {
	*churnWorld

	random  *rand.Rand
	created int      // schemas so far
	schemas []string // those whose table exists
}

func (c *churn) shutDownFor(d time.Duration) {
	c.T.Helper()
	for id := range c.Running {
		c.must(c.Stop(id))
	}

	sim.Sleep(d)
	c.Start("a", "b", "c")
	c.AwaitCluster()
}

func (c *churn) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *churn) settle(d time.Duration) {
	c.T.Helper()
	sim.Sleep(d)
	c.Await(time.Minute, "that all is well", sim.IsHealthy)
}

// runRound leaves some tables to the next round, unless it is the last, which has every event.
func (c *churn) runRound(isLast bool) {
	c.T.Helper()
	happens := func() bool { return isLast || c.random.IntN(3) == 0 }

	for range tablesPerRound {
		c.createTable()
	}
	sim.Sleep(5 * time.Second)

	if happens() {
		c.passConsumer()
	}
	if happens() {
		c.passStore()
	}

	if isLast { // the former leader keeps its counters
		c.Execute(c.Status().Cluster.Leader, "transfer", api.Transfer{})
	} else if happens() {
		leader := c.Status().Cluster.Leader
		c.Kill(leader)
		c.Revive(leader)
	}

	for _, schema := range slices.Clone(c.schemas) {
		c.disturbTable(schema)
		if isLast || c.random.IntN(5) > 0 {
			c.dropTable(schema)
		}
	}

	if happens() {
		c.Execute(c.Status().Cluster.Leader, "tables/forget", api.ForgetTable{Pipeline: "shop", Table: passingPrefix + "*.items", Truncate: true})
	}
	sim.Sleep(10 * time.Second)

	for _, topic := range slicesx.Without(c.topics, c.schemas...) {
		if c.random.IntN(2) == 0 {
			c.deleteTopic(topic)
		}
	}
	c.useLastingTable()
}

func (c *churn) useLastingTable() {
	c.T.Helper()
	c.Insert(1)
	c.awaitStreamed()

	_, err := c.Kafka.Reset(c.T.Context(), lastingGroup, "items", consumer.Latest())
	c.must(err)
}

func (c *churn) awaitStreamed() {
	c.T.Helper()
	c.Await(time.Minute, "a message for every row", func(api.Status) bool { return len(c.Unpublished()) == 0 })
}

func tableIn(schema string) string { return source.FullName(schema, sourcetest.Items) }

func (c *churn) commitIn(schema string, kind sourcetest.Kind) {
	row := sourcetest.ItemRow(1, "an item")
	row.Table = tableIn(schema)

	tx := sourcetest.Tx{{Kind: kind, Row: row}}
	c.DB.Rows.Commit(tx)
	c.DB.Memory.Commit(tx)
}

// createTable creates a table that has a row when the source finds it.
func (c *churn) createTable() {
	c.T.Helper()
	schema := passingName(c.created)
	c.created++
	c.schemas = append(c.schemas, schema)

	c.createTopic(schema)
	c.commitIn(schema, sourcetest.Insert)

	c.inRun(func(ctx context.Context, memory source.PipelineState) error {
		entry := source.Coverage{Table: tableIn(schema), ID: schema}
		gap := source.Gap{Table: entry.Table, To: c.DB.EndPosition(), Cause: "the table is new"}
		return memory.SaveCapturedTables(ctx, slicesx.AppendNew(memory.CapturedTables(), entry), []source.Gap{gap})
	})
}

// disturbTable leaves something unfinished that is about a table.
func (c *churn) disturbTable(schema string) {
	c.T.Helper()
	table := tableIn(schema)

	c.inRun(func(ctx context.Context, memory source.PipelineState) error {
		switch c.random.IntN(5) {
		case 0:
			gap := source.Gap{Table: table, To: c.DB.EndPosition(), Kind: source.GapUnfollowed, Cause: "a cascade"}
			return memory.SaveCapturedTables(ctx, memory.CapturedTables(), []source.Gap{gap})
		case 1:
			return memory.AddNotices(ctx, []source.Notice{{Table: table, Cause: "a partition has left", Since: time.Now()}})
		case 2:
			_, err := memory.(source.PartitionQueue).QueuePartitions(ctx, table, source.Partitions{Arrived: []uint32{1}})
			return err
		case 3:
			c.commitIn(schema, sourcetest.Truncate)
		}

		c.commitIn(schema, sourcetest.Update)
		return nil
	})
}

// dropTable drops a table, or renames it to a name that no rule has.
func (c *churn) dropTable(schema string) {
	c.T.Helper()
	drop := source.Drop{At: time.Now(), State: source.DropDue, PrimaryKey: []string{"id"}}
	if len(c.schemas) > 1 && c.random.IntN(4) == 0 {
		drop.State = source.DropSettled
	}
	c.schemas = slicesx.Without(c.schemas, schema)

	c.inRun(func(ctx context.Context, memory source.PipelineState) error {
		covered := memory.CapturedTables()
		at := slices.IndexFunc(covered, func(entry source.Coverage) bool { return entry.Table == tableIn(schema) })
		if at < 0 {
			return errors.New("the table has no entry")
		}

		covered[at] = covered[at].WithTableDropped(drop.At, c.DB.EndPosition()).WithDrop(drop)
		return memory.SaveCapturedTables(ctx, covered, nil)
	})
}

func (c *churn) passConsumer() {
	c.T.Helper()
	name := passingName(c.created)

	_, err := c.Kafka.Reset(c.T.Context(), name, "items", consumer.Latest())
	c.must(err)
	c.Await(time.Minute, "the new consumer", func(status api.Status) bool { return len(status.Consumers) == 2 })

	c.Execute(c.Status().Cluster.Leader, "consumers/forget", api.ForgetConsumer{Group: name})
	c.must(c.Kafka.Delete(c.T.Context(), name))
}

func (c *churn) passStore() {
	c.T.Helper()
	c.Target = sim.NewTarget(sim.Index)
	c.StartProcess(sim.AllItems)
	c.Await(2*time.Minute, "a loaded store", func(status api.Status) bool {
		return len(status.Stores) == 1 && status.Stores[0].State == "following"
	})

	c.StopProcesses()
	sim.Sleep(2 * record.ProcessTimeout)
	c.Execute(c.Status().Cluster.Leader, "stores/search/drop", api.ManageStore{})
}

// isAboutPassing reports whether a text names a passing table, topic or consumer, or the store.
func isAboutPassing(text string) bool {
	return regexp.MustCompile(passingPrefix + `\d|search`).MatchString(text)
}

// isHistory reports whether a backfill is among the finished ones that an operator can look up.
func isHistory(b api.Backfill) bool { return b.Ended != nil && b.Why != "gap" }

// statusLists returns the length of each list in the status.
func (c *churn) statusLists() map[string]int {
	c.T.Helper()
	status := c.Status()

	const maxFinished = 20
	if finished := slicesx.Filter(status.Backfills, isHistory); len(finished) > maxFinished {
		c.T.Errorf("got %d finished backfills, want at most %d", len(finished), maxFinished)
	}
	status.Backfills = slicesx.WithoutFunc(status.Backfills, isHistory)

	text, err := json.Marshal(status)
	c.must(err)
	if isAboutPassing(string(text)) {
		c.T.Errorf("got %s, want a status without what is gone", text)
	}

	shop := &status.Pipelines[0]
	return map[string]int{
		"backfills": len(status.Backfills),
		"consumers": len(status.Consumers) + len(status.ExpiredConsumers),
		"delays":    len(status.Delays),
		"gaps":      len(status.Gaps) + len(status.Repairs) + len(status.Notices),
		"remarks":   len(shop.Notes) + len(shop.Warnings),
		"stores":    len(status.Stores),
		"tables":    len(shop.Tables) + len(shop.Topics),
	}
}

// series returns the tables, topics, stores and consumers about which any node has a series. It
// leaves out order_lines, which gets no changes, and has series only on the first leader.
func (c *churn) series() (labels []string) {
	c.T.Helper()
	label := regexp.MustCompile(`\b(table|topic|store|consumer)="[^"]*"`)

	for id := range c.Running {
		labels = append(labels, label.FindAllString(string(c.RawRequest(id, http.MethodGet, "/metrics", nil)), -1)...)
	}
	return slices.DeleteFunc(slicesx.SortedSet(labels), func(one string) bool { return strings.Contains(one, sourcetest.Lines) })
}

// raftState returns the leader's state without the histories, and without the installation's ID,
// which comes with the first store.
func (c *churn) raftState() string {
	c.T.Helper()
	status := c.Status()
	s, err := state.DecodeSnapshot(c.Nodes[status.Cluster.Leader].EncodedState())
	c.must(err)

	deletions := []state.Command{state.EventsBucket().Put(state.EventsKey, ""), state.OwnershipBucket().Put("installation", "")}
	for _, stored := range new(state.Lister).Pipelines(&s)[0].Backfills {
		if slices.ContainsFunc(status.Backfills, func(b api.Backfill) bool { return b.ID == stored.ID && isHistory(b) }) {
			deletions = append(deletions, state.SaveBackfill{Pipeline: "shop", ID: stored.ID, Revision: stored.Revision})
		}
	}

	for _, topic := range c.topics { // a claim lasts as long as its topic
		deletions = append(deletions, state.ClaimsBucket().Put(topic, state.Claim{}))
	}

	for _, deletion := range deletions {
		_, err := s.Apply(deletion)
		c.must(err)
	}
	return string(state.EncodeSnapshot(s))
}
