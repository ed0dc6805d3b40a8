package migrate_test

import (
	"encoding/json"
	"log/slog"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// recordedDrop is a table that the generator has dropped.
type recordedDrop struct {
	Table      string
	PrimaryKey []string `json:"primary_key"`
}

// recordedLetters is what a consumer of the release has left in Kafka.
type recordedLetters struct {
	Group, Topic string
	Open         int      // the rows that the release has counted
	Metadata     []string // of the group's commits
	Records      []struct {
		Partition  int
		Written    time.Time
		Key, Value string
		Headers    [][2]string
	}
}

// The other tests compare with what a fixture has, so they would pass if it had none of this.
func TestFixtures_HoldWorkThatIsOwedToConsumers(t *testing.T) {
	f := readFixture(t, "testdata/v0.12.0")
	if len(f.Drops) == 0 || f.DeadLetters == nil {
		t.Errorf("got the drops %+v and the dead letters %+v, want some of each", f.Drops, f.DeadLetters)
	}

	for leader, r := range f.Reports {
		hasRoutineGap := slices.ContainsFunc(r.Gaps, func(g reportedGap) bool { return g.Table == routineTable })
		hasRebuild := slices.ContainsFunc(r.Backfills, func(b reportedBackfill) bool { return b.For != "" && b.State == backfill.Running })
		if !hasRoutineGap || !hasRebuild || len(r.ExpiredConsumers) != 1 || !r.ExpiredConsumers[0].Rebuilding {
			t.Errorf("under node %s: got %+v, want a routine gap and a running rebuild", leader, r)
		}
	}
}

func TestFixtures_DeadLettersStayOpen(t *testing.T) {
	t.Parallel()
	forEachFixture(t, func(t *testing.T, f *fixture) {
		if f.DeadLetters != nil {
			checkDeadLetters(t, f.DeadLetters)
		}
	})
}

// checkDeadLetters requires that the nodes find the topic in the group's commits, and count its
// open rows as the release did.
func checkDeadLetters(t *testing.T, want *recordedLetters) {
	t.Helper()
	namesTopic := func(metadata string) bool {
		r, ok := group.ParseReport(metadata)
		return ok && r.DeadLetters == want.Topic
	}
	if !slices.ContainsFunc(want.Metadata, namesTopic) {
		t.Errorf("got no report of the topic %s from the metadata %q, want one", want.Topic, want.Metadata)
	}

	const enoughPartitions = 16
	kafka := grouptest.New()
	kafka.CreateTopic(want.Topic, enoughPartitions, true)
	for _, r := range want.Records {
		record := grouptest.Record{Written: r.Written, Key: []byte(r.Key), Value: []byte(r.Value)}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, kafkasync.Header{Key: h[0], Value: []byte(h[1])})
		}
		kafka.Append(want.Topic, r.Partition, record)
	}

	letters := deadletter.NewSet(want.Topic, "")
	if err := letters.Update(t.Context(), &grouptest.Scanner{Kafka: kafka}); err != nil {
		t.Fatal(err)
	}
	if got := letters.Summaries(); len(got) != 1 || got[want.Group].Rows != want.Open {
		t.Errorf("got the open rows %+v, want %d of %s", got, want.Open, want.Group)
	}
}

// checkDrops requires that each dropped table still gets its truncate, an hour after the drop.
func checkDrops(t *testing.T, pipelines []state.Pipeline, f *fixture) {
	t.Helper()
	got := map[string][]string{}
	for _, p := range pipelines {
		for _, table := range p.Dropped {
			d := table.Drop()
			got[table.Table] = d.PrimaryKey
			if d.State != source.DropDue || !f.wasRunningAt(d.At) {
				t.Errorf("%s: got the drop %+v, want it due, from between %s and %s", table.Table, d, f.Began, f.Ended)
			}
		}
	}

	want := map[string][]string{}
	for _, d := range f.Drops {
		want[d.Table] = d.PrimaryKey
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got the dropped tables and keys %q, want %q", got, want)
	}
}

// checkRebuilds requires that each consumer is still known to await its rebuild, and that the
// rebuild's sweep stays guarded, because no operator has requested it.
func checkRebuilds(t *testing.T, leader *raftstate.Node, pipelines []state.Pipeline, reported report) {
	t.Helper()
	got := roster.New(leader, leader, nil, slog.New(slog.DiscardHandler)).Expired()
	if !reflect.DeepEqual(got, reported.ExpiredConsumers) {
		t.Errorf("got the consumers %+v that lack messages, want %+v", got, reported.ExpiredConsumers)
	}

	for _, c := range reported.ExpiredConsumers {
		isItsRebuild := func(stored state.Backfill) bool {
			var b backfill.Backfill
			return json.Unmarshal([]byte(stored.Data), &b) == nil && b.For == c.Group && b.Kind == backfill.AutoRebuild
		}
		if !slices.ContainsFunc(pipelines, func(p state.Pipeline) bool { return slices.ContainsFunc(p.Backfills, isItsRebuild) }) {
			t.Errorf("got no automatic backfill for the consumer %s, want one", c.Group)
		}
	}
}
