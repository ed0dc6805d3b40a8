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
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// storeRows is the maximum number of rows in the mirrored table.
const storeRows = 10_000

// chaosStore is an application that mirrors a table. The table is repeatedly replaced by one whose
// rows are not in the WAL or binlog. That opens a gap, which must close while faults happen.
// Closing takes minutes, and so several rounds.
type chaosStore struct {
	*mirror

	chaos    *chaos
	write    func(ctx context.Context, sql string) error
	rounds   int
	verified bool          // the current table has been compared with the mirror
	stop     chan struct{} // stops the writer
	wait     sync.WaitGroup
	wrote    atomic.Int64 // statements in this round
	failed   error        // the last write error
}

func newChaosStore(c *chaos) *chaosStore {
	db := c.db.access()
	s := &chaosStore{chaos: c, write: db.write, verified: true}
	topic := c.load.topic("store")
	s.mirror = &mirror{
		table:         db.schema + ".store",
		from:          "store",
		permanentRows: permanentRows,
		read:          db.read,
		cfg: consumer.Config{
			Brokers:  []string{c.brokers},
			Topics:   []string{topic},
			Name:     topic,
			RetryMin: 10 * time.Millisecond,
			RetryMax: time.Second,
		},
	}
	s.begin(c.t)
	return s
}

// beginRound writes to the table until stopWriting. Inserts would postpone the sweep of a replaced
// table, so only the table's first round has them.
func (s *chaosStore) beginRound() {
	s.chaos.t.Helper()
	first := s.verified
	if first {
		s.replaceTable()
	}
	s.resume(first)
}

// endRound verifies the mirror if the table's gap is closed.
func (s *chaosStore) endRound() {
	s.chaos.t.Helper()
	if s.openGaps() == 0 {
		s.verify()
	}
}

// replaceTable replaces the table with one whose rows are not published. On Postgres the table is
// not yet in the publication when the rows commit; on MySQL a rule skips the table "draft". Some
// rows of the old table are gone, which only the backfill's sweep reveals.
func (s *chaosStore) replaceTable() {
	c := s.chaos
	c.t.Helper()
	s.rounds++
	s.verified = false

	c.must(s.write(c.t.Context(), fmt.Sprintf(`CREATE TABLE draft (id BIGINT PRIMARY KEY, name VARCHAR(20)); %s;
		DELETE FROM draft WHERE id > %d AND id %% 9 = %d; UPDATE draft SET name = 'round %d';
		DROP TABLE IF EXISTS store; ALTER TABLE draft RENAME TO store`,
		insertSQL("draft", 1, storeRows), permanentRows, s.rounds%9, s.rounds)))
}

// resume writes to the table until stopWriting.
func (s *chaosStore) resume(inserts bool) {
	s.stop = make(chan struct{})
	s.wrote.Store(0)
	rng := rand.New(rand.NewPCG(s.chaos.load.seed, uint64(s.chaos.stats.rounds)))
	s.wait.Go(func() { s.disturb(rng, inserts) })
}

// disturb updates rows. With inserts, it also deletes rows and inserts half of them again. Failures
// are ignored: the database may be down.
func (s *chaosStore) disturb(rng *rand.Rand, inserts bool) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.stop:
			return
		}

		sql := fmt.Sprintf("UPDATE store SET name = 'change %d' WHERE id %% 500 = %d", s.wrote.Load(), rng.IntN(500))
		first := permanentRows + 1 + rng.IntN(storeRows-permanentRows-9)
		if inserts {
			sql = fmt.Sprintf("DELETE FROM store WHERE id BETWEEN %d AND %d; %s; %s",
				first, first+9, insertSQL("store", first, first+4), sql)
		}

		if err := s.write(s.chaos.t.Context(), sql); err != nil {
			s.failed = err
			continue
		}
		s.wrote.Add(1)
	}
}

// stopWriting stops the writer and logs how many gaps are still open.
func (s *chaosStore) stopWriting() {
	c := s.chaos
	c.t.Helper()
	close(s.stop)
	s.wait.Wait()

	if s.wrote.Load() == 0 {
		c.t.Errorf("nothing was written to %s: %v", s.table, s.failed)
	}
	c.t.Logf("the faults are over, with %d open gaps of %s", s.openGaps(), s.table)
}

func (s *chaosStore) openGaps() int {
	gaps := s.chaos.anyNode().gaps(s.chaos.t)
	return len(gaps) - len(s.otherGaps(gaps))
}

// verify waits until the mirror equals the table, which needs the gap's backfill, and until the gap
// is closed.
func (s *chaosStore) verify() {
	c := s.chaos
	c.t.Helper()

	const limit = 8 * time.Minute // consecutive repairs of a table are separated by a pause
	s.awaitEqual(c.t, limit)
	eventually(c.t, limit, func() string {
		status, err := c.anyNode().status(c.t.Context())
		if err != nil {
			return err.Error()
		}
		if len(s.otherGaps(status.Gaps)) < len(status.Gaps) {
			return fmt.Sprintf("%s still has a gap: %+v; backfills: %+v", s.table, status.Gaps, status.Backfills)
		}
		return ""
	})

	s.verified = true
}

// otherGaps returns the gaps of all other tables.
func (s *chaosStore) otherGaps(gaps []api.Gap) []api.Gap {
	return slices.DeleteFunc(slices.Clone(gaps), func(g api.Gap) bool { return g.Table == s.table })
}
