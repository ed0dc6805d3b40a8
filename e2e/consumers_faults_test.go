package e2e_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// faults returns the deck of all faults. Each is over when it returns, although the consumers may
// still have to catch up.
func (f *consumerChaos) faults() []func(*consumerPool) {
	return []func(*consumerPool){
		f.kill, f.grow, f.grow, f.shrink, f.shrink, f.freeze, f.freeze,
		func(*consumerPool) { f.killHolding() },
		func(*consumerPool) { f.freezeHolding(false) },
		func(*consumerPool) { f.freezeHolding(true) },
		func(*consumerPool) { f.truncate() },
		func(*consumerPool) { f.bulk() },
		func(*consumerPool) { f.killNode() },
		func(*consumerPool) { f.restartKafka() },
	}
}

// pickProcess returns a random running process of a pool.
func (f *consumerChaos) pickProcess(c *consumerPool) *consumerProcess {
	return c.running[f.rng.IntN(len(c.running))]
}

func (f *consumerChaos) kill(c *consumerPool) {
	f.t.Helper()
	f.stats.note("kill -9 of a consumer")
	c.kill(f.pickProcess(c))
	c.grow(1)
}

// grow starts another process. A pool that already has four shrinks instead.
func (f *consumerChaos) grow(c *consumerPool) {
	f.t.Helper()
	if len(c.running) == 4 {
		f.shrink(c)
		return
	}
	f.stats.note("one consumer more")
	c.grow(1)
}

// shrink stops a process cleanly. A pool that has only two grows instead.
func (f *consumerChaos) shrink(c *consumerPool) {
	f.t.Helper()
	if len(c.running) == 2 {
		f.grow(c)
		return
	}
	f.stats.note("one consumer less (SIGTERM)")
	c.terminate(f.pickProcess(c))
}

// freeze stops a process at an arbitrary point, for longer than its session timeout.
func (f *consumerChaos) freeze(c *consumerPool) {
	f.t.Helper()
	f.stats.note("SIGSTOP of a consumer, anywhere")
	h := f.pickProcess(c)

	h.signal(f.t, syscall.SIGSTOP)
	c.untrack(h)
	f.awaitConsumed()
	sleep(f.t, randomDuration(f.rng, 2*time.Second))

	h.signal(f.t, syscall.SIGCONT)
	c.running = append(c.running, h)
}

// truncate empties the table, and fills it again.
func (f *consumerChaos) truncate() {
	f.t.Helper()
	f.stats.note("TRUNCATE")
	sql := "TRUNCATE items"
	if f.rng.IntN(2) == 0 {
		sql += " RESTART IDENTITY" // IDs are then reused
	}
	execute(f.t, f.url, sql)
	f.insert()
}

// bulk gives every partition a backlog with a truncate in its middle, which the load's edits may
// overtake.
func (f *consumerChaos) bulk() {
	f.t.Helper()
	f.stats.note("a bulk change, a TRUNCATE and another bulk change")
	const insert = "INSERT INTO items (owner, name) SELECT -1, 'cup' FROM generate_series(1, 6000)"
	execute(f.t, f.url, insert)
	f.truncate()
	execute(f.t, f.url, insert, "DELETE FROM items WHERE owner = -1")
}

func (f *consumerChaos) killNode() {
	f.t.Helper()
	f.stats.note("kill -9 of kafkasync")
	f.node.kill(f.t)
	f.node = f.sandbox.start(f.t)
	f.node.awaitState(f.t, "streaming")
}

func (f *consumerChaos) restartKafka() {
	f.t.Helper()
	f.stats.note("restart of Kafka")
	if err := f.kafka.Stop(); err != nil {
		f.t.Fatal(err)
	}

	sleep(f.t, randomDuration(f.rng, 5*time.Second))
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	if err := f.kafka.Start(ctx); err != nil {
		f.t.Fatal(err)
	}
}

// freezeHolding makes one process of every pool freeze itself with a batch that is loaded but not
// written, for longer than its session timeout. Meanwhile the held rows are changed or truncated,
// and the other processes handle that. The frozen processes then resume and write their stale rows.
func (f *consumerChaos) freezeHolding(truncate bool) {
	f.t.Helper()

	// An attempt proves nothing if a process abandons its batch, because it has resumed too late.
	const attempts = 10
	for range attempts {
		if f.freezeOnce(truncate) {
			return
		}
	}
	f.t.Fatalf("got %d attempts in a row in which a resumed process abandoned its batch, "+
		"want one in which all write theirs: "+
		"the machine may be too busy to hand over the partitions within the delay of %s", attempts, f.delay)
}

func (f *consumerChaos) freezeOnce(truncate bool) (written bool) {
	f.t.Helper()

	victims := make([]*consumerProcess, len(f.pools))
	began := time.Now()
	for i, c := range f.pools {
		victims[i] = f.pickProcess(c)
		victims[i].signal(f.t, syscall.SIGUSR1)
	}

	f.awaitHolding(victims, (*consumerProcess).stopped)
	var ids []int64
	for i, c := range f.pools {
		ids = append(ids, victims[i].holding(f.t)...)
		c.untrack(victims[i])
	}

	f.awaitConsumed() // the other processes have taken over the partitions
	until := f.changeHeld(ids, began, truncate)

	for i, c := range f.pools {
		if err := os.WriteFile(c.Until, []byte(until.Format(time.RFC3339Nano)), 0o600); err != nil {
			f.t.Fatal(err)
		}
		victims[i].signal(f.t, syscall.SIGCONT)
		c.running = append(c.running, victims[i])
	}

	written = true
	for i := range f.pools {
		written = f.awaitLateWrite(i, victims[i]) && written
	}
	if written {
		what := "changed"
		if truncate {
			what = "truncated"
		}
		f.stats.note("frozen with a batch that was loaded and not written, then " + what)
	}
	return written
}

// killHolding kills one process of every pool while it holds a loaded, unwritten batch. It first
// leaves the process time to commit the batch's offsets by mistake.
func (f *consumerChaos) killHolding() {
	f.t.Helper()
	f.stats.note("kill -9 with a batch that was loaded and not written")

	victims := make([]*consumerProcess, len(f.pools))
	before := map[*consumerProcess]int{}
	for i, c := range f.pools {
		victims[i] = f.pickProcess(c)
		before[victims[i]] = len(victims[i].outputLines("keeping"))
		victims[i].signal(f.t, syscall.SIGUSR2)
	}

	f.awaitHolding(victims, func(h *consumerProcess) bool { return len(h.outputLines("keeping")) > before[h] })
	sleep(f.t, 500*time.Millisecond) // offsets are committed every 200 ms

	for i, c := range f.pools {
		c.kill(victims[i])
		c.grow(1)
	}
}

// awaitHolding changes rows until each of the processes holds a batch.
func (f *consumerChaos) awaitHolding(victims []*consumerProcess, holds func(*consumerProcess) bool) {
	f.t.Helper()
	var again time.Time
	eventually(f.t, time.Minute, func() string {
		if time.Now().After(again) {
			// Waiting for a row could deadlock with a writer that locks its rows in another order.
			execute(f.t, f.url, "UPDATE items SET n = n + 1 WHERE id IN "+
				"(SELECT id FROM items ORDER BY random() LIMIT 200 FOR UPDATE SKIP LOCKED)")
			again = time.Now().Add(2 * time.Second)
		}
		for i, h := range victims {
			f.pools[i].requireAlive()
			if !holds(h) {
				return fmt.Sprintf("process %d of %s holds nothing: %s", h.PID(), f.pools[i].Name, h.Tail(5))
			}
		}
		return ""
	})
}

// changeHeld changes the held rows and waits until the other processes have handled that. It
// returns the deadline for writing the stale rows: shortly before the delay messages that repair
// them.
func (f *consumerChaos) changeHeld(ids []int64, began time.Time, truncate bool) (until time.Time) {
	f.t.Helper()
	const little = 2 * time.Second
	if truncate {
		// A truncate has no delay message, so the repair relies on the delay messages of the held
		// batch.
		f.truncate()
		f.awaitConsumed()
		return began.Add(f.delay - little)
	}

	all := strings.Trim(strings.ReplaceAll(fmt.Sprint(ids), " ", ","), "[]")
	changed := time.Now()
	execute(f.t, f.url, "BEGIN",
		"UPDATE items SET n = n + 1000 WHERE id % 3 = 0 AND id IN ("+all+")",
		"DELETE FROM items WHERE id % 3 = 1 AND id IN ("+all+")",
		"UPDATE items SET id = nextval('items_id_seq') WHERE id % 3 = 2 AND id IN ("+all+")",
		"COMMIT")
	f.awaitConsumed()
	return changed.Add(f.delay - little)
}

// awaitLateWrite waits until a resumed process has written or abandoned its batch. The index must
// have rejected every row.
func (f *consumerChaos) awaitLateWrite(i int, h *consumerProcess) (written bool) {
	f.t.Helper()

	held := h.outputLines("holding")
	var refused []string
	eventually(f.t, time.Minute, func() string {
		f.pools[i].requireAlive()
		refused = h.outputLines("written")
		if len(refused)+len(h.outputLines("late")) < len(held) {
			return fmt.Sprintf("the consumer of %s has not written what it held: %s", f.pools[i].Name, h.Tail(5))
		}
		return ""
	})

	if len(refused) <= h.written {
		f.t.Logf("a consumer of %s has not written what it held: %s",
			f.pools[i].Name, strings.Join(h.outputLines("late"), "; "))
		return false
	}

	h.written = len(refused)
	rows := len(h.holding(f.t))
	f.stats.held[i] += rows
	if last := refused[len(refused)-1]; i == indexPool && last != strconv.Itoa(rows) {
		f.t.Errorf("got %s writes rejected by the index, of the %d rows that a frozen process held, want all of them",
			last, rows)
	}
	return true
}
