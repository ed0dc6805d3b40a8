package consumers

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const crowdGroups = 10

// crowd is a node with many tables, each with a topic of its name.
type crowd struct {
	*sim.Cluster

	tables []string
}

// topicsOf returns a twentieth of the topics. With 40,000 tables, the groups thus fill the roster.
func (c *crowd) topicsOf(number int) []string {
	share := len(c.tables) / 20
	return c.tables[number*share : (number+1)*share]
}

// crowdSource gives each table the rows of one table of the sim.Database.
type crowdSource struct {
	database.Source

	tables []string
}

func (s crowdSource) Tables() []string { return s.tables }

func (s crowdSource) PrepareFirstStart(ctx context.Context, state source.PipelineState) (source.Position, error) {
	return s.Source.PrepareFirstStart(ctx, crowdTables{state, s.tables})
}

type crowdTables struct {
	source.PipelineState

	tables []string
}

func (c crowdTables) SaveCapturedTables(ctx context.Context, _ []source.Coverage, gaps []source.Gap) error {
	covered := slicesx.Map(c.tables, func(table string) source.Coverage { return source.Coverage{Table: table, ID: table} })
	return c.PipelineState.SaveCapturedTables(ctx, covered, gaps)
}

func (s crowdSource) Read(ctx context.Context) (source.Reader, error) {
	reader, err := s.Source.Read(ctx)
	return crowdReader{reader}, err
}

type crowdReader struct{ source.Reader }

func (r crowdReader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	name := page.Table
	page.Table = source.FullName("public", sourcetest.Items)

	progress, err := r.Reader.Next(ctx, page, b)
	for i := range b.Changes {
		table := *b.Changes[i].Table
		table.Name = name
		b.Changes[i].Table = &table
	}
	return progress, err
}

func newCrowd(t *testing.T, tableCount int) *crowd {
	c := &crowd{Cluster: sim.NewClusterOf(t, []string{"a"}, `tables: [{match: "*.*", topic: "{schema}.{table}", delay: 0}]`)}

	for i := range tableCount {
		table := fmt.Sprintf("tenant%04d.table%02d", i/20, i%20)
		c.tables = append(c.tables, table)

		if err := c.Kafka.CreateTopic(t.Context(), table); err != nil {
			t.Fatal(err)
		}
	}

	c.PrepareNode = func(parts *node.Dependencies) {
		open := parts.NewSource
		parts.NewSource = func(cfg *config.Config, p config.Pipeline, sel source.Selector, heals bool, log *slog.Logger) (database.Source, error) {
			db, err := open(cfg, p, sel, heals, log)
			return crowdSource{db, c.tables}, err
		}
	}
	return c
}

// readAll commits the ends of some topics, as a Sync does that has started at the earliest offset.
func (c *crowd) readAll(name string, topics []string) {
	for _, topic := range topics {
		for _, p := range c.Kafka.Lag(name, topic) {
			at := rdkafka.Position{Topic: topic, Partition: p.Partition, Offset: p.End, Metadata: group.Report{}.String()}
			c.Kafka.Topics.Group(name).SetCommitted(at)
		}
	}
}

// raftEntriesAfter stops the node, and counts the entries that its Raft log has got since a time.
func (c *crowd) raftEntriesAfter(since time.Time) (entries, bytes int) {
	c.T.Helper()
	if err := c.Stop("a"); err != nil {
		c.T.Fatal(err)
	}

	log, err := raftboltdb.NewBoltStore(filepath.Join(c.Dir, "a", "raft.db"))
	if err != nil {
		c.T.Fatal(err)
	}
	defer log.Close()

	index, err := log.LastIndex()
	for ; err == nil; index-- {
		var entry raft.Log
		if err = log.GetLog(index, &entry); entry.AppendedAt.Before(since) {
			break
		}
		entries++
		bytes += len(entry.Data)
	}
	if err != nil {
		c.T.Fatal(err)
	}
	return entries, bytes
}

// loseAndRebuild lets one of ten groups lose messages in some topics, and checks what that costs.
func loseAndRebuild(t *testing.T, tableCount, lostTopics int) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(t, tableCount)
		defer c.Shutdown()
		c.Start("a")
		sim.Sleep(time.Minute)
		c.Await(0, "a complete snapshot", func(status api.Status) bool { return sim.IsHealthy(status) && len(status.Gaps) == 0 })

		for i := range crowdGroups {
			name := fmt.Sprint("group", i)
			c.Kafka.Mu.Lock()
			c.Kafka.Groups[name] = true
			c.Kafka.Mu.Unlock()
			c.readAll(name, c.topicsOf(i))
		}
		sim.Sleep(2 * roster.PollEvery)
		before := time.Now()

		const loser = "group3"
		var lost []string
		for i := range lostTopics {
			topic := c.topicsOf(3)[i*len(c.topicsOf(3))/lostTopics]
			lost = append(lost, topic)
			c.loseMessages(loser, topic)
		}

		c.rebuild(loser, lost)
		rebuilt := slicesx.Filter(c.Kafka.Records(), func(m kafkasync.Message) bool { return m.For == loser && m.Sweep > 0 })
		entries, bytes := c.raftEntriesAfter(before)
		t.Logf("%d tables, %d lost: %d entries, %d bytes", tableCount, len(rebuilt), entries, bytes)

		// A backfill is stored, completed and pruned. The rest is the roster, the events and the seq.
		maxEntries, maxBytes := 3*lostTopics+30, 2000*lostTopics+5000
		if len(rebuilt) != lostTopics || entries > maxEntries || bytes > maxBytes {
			t.Errorf("got %d sweeps, and %d Raft entries with %d bytes, want %d, and at most %d with %d",
				len(rebuilt), entries, bytes, lostTopics, maxEntries, maxBytes)
		}
	})
}

// loseMessages leaves a group's offset before the start of a partition.
func (c *crowd) loseMessages(name, topic string) {
	for _, p := range c.Kafka.Lag(name, topic) {
		c.Kafka.Topics.DeleteRecordsBefore(topic, p.Partition, p.End)
		c.Kafka.Topics.Group(name).SetCommitted(rdkafka.Position{Topic: topic, Partition: p.Partition, Metadata: group.Report{}.String()})
	}
}

// rebuild waits for the report of a group's loss, and then runs that group until its rebuild is over.
func (c *crowd) rebuild(name string, topics []string) {
	c.T.Helper()
	sim.Sleep(roster.PollEvery)
	if got := c.Status().ExpiredConsumers; len(got) != 1 || !slices.Equal(got[0].Topics, topics) {
		c.T.Fatalf("got the losses %+v, want one in %q", got, topics)
	}

	member := c.Kafka.Topics.Group(name).Join(sim.Partitions, func(string) error { return nil })
	defer member.Close()

	const pruned = 90 * time.Second
	for end := time.Now().Add(pruned); time.Now().Before(end); sim.Sleep(5 * time.Second) {
		_ = member.Subscribe(topics) // it renews the session, and never fails
		c.readAll(name, topics)
	}
	c.Await(0, "no loss", func(status api.Status) bool { return len(status.ExpiredConsumers) == 0 })
}

func TestRebuild_WritesToRaftOnlyForLostTables(t *testing.T) { loseAndRebuild(t, 1000, 10) }

func TestRebuild_WritesToRaftOnlyForLostTablesAmongVeryMany(t *testing.T) {
	tier.Set(t, tier.Simulation)
	loseAndRebuild(t, 40_000, 50)
}
