package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/api"
)

// storeRows is how many rows the table of a store has at most.
const storeRows = 10_000

// chaosStore is an application that keeps a mirror of a table. In each round another table takes the place of the last one, and no
// change in the log tells of its rows: they are a gap, which closes while faults happen.
type chaosStore struct {
	*mirror

	chaos  *chaos
	write  func(ctx context.Context, sql string) error
	rounds int
	stop   chan struct{} // ends the writer
	wait   sync.WaitGroup
	wrote  atomic.Int64 // statements in this round
	failed error        // the last one
}

func newChaosStore(c *chaos) *chaosStore {
	db := c.db.access()
	s := &chaosStore{chaos: c, write: db.write}
	topic := c.load.topic("store")
	s.mirror = &mirror{table: db.schema + ".store", from: "store", kept: kept, read: db.read, cfg: consumer.Config{
		Brokers: []string{c.brokers}, Topics: []string{topic}, Name: topic, RetryMin: 10 * time.Millisecond, RetryMax: time.Second,
	}}
	s.begin(c.t)
	return s
}

// renew replaces the table, and writes to it until rest. Postgres does not send the rows, because the table has never been in
// the publication when they are committed. On MySQL a rule leaves them out as long as the table is a draft. Some rows of the
// last table are gone, of which only the end of the backfill tells.
func (s *chaosStore) renew() {
	c := s.chaos
	c.t.Helper()
	s.rounds++
	c.must(s.write(c.t.Context(), fmt.Sprintf(`CREATE TABLE draft (id BIGINT PRIMARY KEY, name VARCHAR(20)); %s;
		DELETE FROM draft WHERE id > %d AND id %% 9 = %d; UPDATE draft SET name = 'round %d';
		DROP TABLE IF EXISTS store; ALTER TABLE draft RENAME TO store`, insertion("draft", 1, storeRows), kept, s.rounds%9, s.rounds)))
	s.resume()
}

// resume writes to the table until rest.
func (s *chaosStore) resume() {
	s.stop = make(chan struct{})
	s.wrote.Store(0)
	dice := rand.New(rand.NewPCG(s.chaos.load.seed, uint64(s.chaos.tally.rounds)))
	s.wait.Go(func() { s.disturb(dice) })
}

// disturb deletes rows, inserts half of them again and updates others. What fails is left out: the database may be away.
func (s *chaosStore) disturb(dice *rand.Rand) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.stop:
			return
		}
		first := kept + 1 + dice.IntN(storeRows-kept-9)
		err := s.write(s.chaos.t.Context(), fmt.Sprintf("DELETE FROM store WHERE id BETWEEN %d AND %d; %s; UPDATE store SET name = 'change %d' WHERE id %% 500 = %d",
			first, first+9, insertion("store", first, first+4), s.wrote.Load(), dice.IntN(500)))
		if err != nil {
			s.failed = err
			continue
		}
		s.wrote.Add(1)
	}
}

// rest ends the writing, and says how far the gap has come under the faults.
func (s *chaosStore) rest() {
	c := s.chaos
	c.t.Helper()
	close(s.stop)
	s.wait.Wait()
	if s.wrote.Load() == 0 {
		c.t.Errorf("nothing was written to %s: %v", s.table, s.failed)
	}
	gaps := c.any().gaps(c.t)
	c.t.Logf("the faults are over, with %d open gaps of %s", len(gaps)-len(s.without(gaps)), s.table)
}

// judge waits until the mirror equals the table, which it does only after the backfill of the gap, and the gap is closed.
func (s *chaosStore) judge() {
	c := s.chaos
	c.t.Helper()
	const limit = 8 * time.Minute // a table rests between two repairs, and here one follows the other
	s.equals(c.t, limit)
	eventually(c.t, limit, func() string {
		status, err := c.any().status(c.t.Context())
		if err != nil {
			return err.Error()
		}
		if len(s.without(status.Gaps)) < len(status.Gaps) {
			return fmt.Sprintf("%s still has a gap: %+v; backfills: %+v", s.table, status.Gaps, status.Backfills)
		}
		return ""
	})
}

// without leaves out the gaps of the table.
func (s *chaosStore) without(gaps []api.Gap) []api.Gap {
	return slices.DeleteFunc(slices.Clone(gaps), func(g api.Gap) bool { return g.Table == s.table })
}
