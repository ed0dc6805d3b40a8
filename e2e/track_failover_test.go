package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// countedRows is enough for Postgres to send a transaction before its end, under streamEarly.
const countedRows = 400

type counter struct {
	N int `json:"n"`
}

// transitions compares what an OnChange gets with what was committed. All rows change alike.
type transitions struct {
	committed [][2]int

	mu      sync.Mutex
	byRow   map[int][][2]int // without the repeats
	ids     map[string]bool
	repeats int
	gaps    int
}

func startOnChange(t *testing.T, table, topic string) *transitions {
	tr := &transitions{byRow: map[int][][2]int{}, ids: map[string]bool{}}

	c, err := consumer.New(consumer.Config{
		Brokers: []string{devtest.Kafka(t).Brokers()},
		Topics:  []string{topic},
		Name:    topic,
		Start:   consumer.Earliest(),
		Logger:  slog.New(slog.DiscardHandler),
	})
	must(t, err)

	ended := make(chan error)
	go func() {
		ended <- c.Run(t.Context(), consumer.OnChange[int, counter]{Table: table, Change: tr.change, Gap: tr.gap})
	}()
	t.Cleanup(func() {
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the consumer: got %v, want it to run until it is stopped", err)
		}
	})
	return tr
}

func (tr *transitions) change(_ context.Context, c consumer.Change[int, counter]) error {
	tr.mu.Lock()
	defer tr.mu.Unlock()

	if tr.ids[c.ID] {
		tr.repeats++
		return nil
	}
	tr.ids[c.ID] = true
	tr.byRow[c.RowID] = append(tr.byRow[c.RowID], [2]int{c.Old.N, c.New.N})
	return nil
}

func (tr *transitions) gap(context.Context, consumer.Gap) error {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.gaps++
	return nil
}

func (tr *transitions) counts() (repeats, gaps int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.repeats, tr.gaps
}

// commit counts each row up, down and up again, so that one transaction has two equal changes.
func (tr *transitions) commit(db *sourceDB, begin, commit string) {
	n := 0
	if len(tr.committed) > 0 {
		n = tr.committed[len(tr.committed)-1][1]
	}

	db.exec(begin + "; UPDATE counters SET n = n + 1; UPDATE counters SET n = n - 1; UPDATE counters SET n = n + 1; " + commit)
	tr.committed = append(tr.committed, [2]int{n, n + 1}, [2]int{n + 1, n}, [2]int{n, n + 1})
}

// await waits until each row has had these transitions in order, each under one id.
func (tr *transitions) await(t *testing.T, want [][2]int) {
	t.Helper()

	eventually(t, 2*time.Minute, func() string {
		tr.mu.Lock()
		defer tr.mu.Unlock()

		for id := range countedRows {
			if got := tr.byRow[id]; !slices.Equal(got, want) {
				return fmt.Sprintf("row %d: got the transitions %v, want %v", id, got, want)
			}
		}
		return ""
	})
}

func (tr *transitions) awaitGaps(t *testing.T, want int) {
	t.Helper()

	eventually(t, 2*time.Minute, func() string {
		if _, got := tr.counts(); got != want {
			return fmt.Sprintf("got %d calls of Gap, want %d", got, want)
		}
		return ""
	})
}

// countersTrial is a node that tracks the table counters, and its consumer.
type countersTrial struct {
	*transitions

	db      *failoverDB
	sandbox *sandbox
	node    *node
	topic   string
}

func startCountersTrial(t *testing.T, build buildVariant, flavour string, db *failoverDB) *countersTrial {
	var rows []string
	for id := range countedRows {
		rows = append(rows, fmt.Sprintf("(%d, 0)", id))
	}
	db.exec("CREATE TABLE counters (id int PRIMARY KEY, n int NOT NULL); INSERT INTO counters VALUES " + strings.Join(rows, ", "))

	c := &countersTrial{db: db, topic: devtest.Topic(t)}
	pipeline := db.pipeline(fmt.Sprintf("- {match: %s.counters, topic: %s, delay: 0, track: [n]}", db.schema, c.topic))
	if flavour == "postgres" {
		db.exec("ALTER TABLE counters REPLICA IDENTITY FULL")
		pipeline = strings.Replace(pipeline, `/shop"`, "/shop"+streamEarly+`"`, 1)
	}

	c.sandbox = newSandbox(t, build, kafkaSection(devtest.Kafka(t).Brokers(), 3), withBackfill(pipeline))
	c.start(t)
	c.transitions = startOnChange(t, db.schema+".counters", c.topic)
	c.awaitGaps(t, 1) // the initial snapshot
	return c
}

func (c *countersTrial) start(t *testing.T) {
	c.node = c.sandbox.start(t)
	c.node.awaitState(t, "streaming")
}

// commitAndKill kills the node as soon as Kafka has a part of a transaction. That is mostly before
// the checkpoint passes it.
func (c *countersTrial) commitAndKill(t *testing.T, begin, commit string) {
	client := newClient(t, devtest.Kafka(t).Brokers())
	published := func() int64 {
		ends, err := listEndOffsets(t, client, []string{c.topic})
		must(t, err)
		return ends.total()
	}

	before := published()
	c.commit(c.db.sourceDB, begin, commit)
	for published() == before && c.node.alive() {
		sleep(t, time.Millisecond)
	}
	c.node.kill(t)
}

func TestOnChange_GetsEachTransitionUnderOneIDThroughKillsAndFailover(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	onEachDatabase(t, "18", func(t *testing.T, flavour string, db *failoverDB) {
		c := startCountersTrial(t, raceBuild, flavour, db)

		kinds := [][2]string{{"BEGIN", "COMMIT"}}
		if flavour != "postgres" {
			kinds = append(kinds, [2]string{"XA START 'x'", "XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'"})
		}

		// A replay under other ids would show as further transitions.
		for _, kind := range kinds {
			before, _ := c.counts()
			for repeats := before; repeats == before; repeats, _ = c.counts() {
				c.commitAndKill(t, kind[0], kind[1])
				c.start(t)

				c.commit(db.sourceDB, "BEGIN", "COMMIT")
				c.await(t, c.committed)
			}
		}

		standby := db.standby()
		standby.catchUp()
		before, _ := c.counts()
		c.commitAndKill(t, "BEGIN", "COMMIT")
		c.commit(db.sourceDB, "BEGIN", "COMMIT")

		standby.catchUp()
		standby.takeOver()
		standby.promote()
		c.start(t)

		c.commit(db.sourceDB, "BEGIN", "COMMIT")
		c.await(t, c.committed)
		c.awaitGaps(t, 1)

		repeats, _ := c.counts()
		t.Logf("the new primary has repeated %d changes", repeats-before)
	})
}

// Postgres 15 has no slot on its standby.
func TestOnChange_IsToldOfTransitionsThatFailoverLoses(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	db := newPostgresFailoverDB(t, "15")
	c := startCountersTrial(t, hurriedBuild, "postgres", db)
	standby := db.standby()

	c.commit(db.sourceDB, "BEGIN", "COMMIT")
	c.await(t, c.committed)
	c.node.kill(t)

	lostFrom := len(c.committed)
	c.commit(db.sourceDB, "BEGIN", "COMMIT")
	lostTo := len(c.committed)

	standby.catchUp()
	standby.takeOver()
	standby.promote()
	c.start(t)

	c.commit(db.sourceDB, "BEGIN", "COMMIT")
	c.await(t, slices.Concat(c.committed[:lostFrom], c.committed[lostTo:]))
	eventually(t, 2*time.Minute, func() string {
		if _, gaps := c.counts(); gaps < 2 {
			return "got no call of Gap after the failover, want one"
		}
		return ""
	})
}
