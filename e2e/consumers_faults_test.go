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
func (cc *consumerChaos) faults() []func(*consumerPool) {
	return []func(*consumerPool){
		cc.kill, cc.grow, cc.grow, cc.shrink, cc.shrink, cc.freeze, cc.freeze,
		func(*consumerPool) { cc.killHolding() },
		func(*consumerPool) { cc.freezeHolding(false) },
		func(*consumerPool) { cc.freezeHolding(true) },
		func(*consumerPool) { cc.truncate() },
		func(*consumerPool) { cc.bulk() },
		func(*consumerPool) { cc.killNode() },
		func(*consumerPool) { cc.restartKafka() },
	}
}

// pickProcess returns a random running process of a pool.
func (cc *consumerChaos) pickProcess(c *consumerPool) *consumerProcess {
	return c.running[cc.rng.IntN(len(c.running))]
}

func (cc *consumerChaos) kill(c *consumerPool) {
	cc.t.Helper()
	cc.stats.note("kill -9 of a consumer")
	c.kill(cc.pickProcess(c))
	c.grow(1)
}

// grow starts another process. A pool that already has four shrinks instead.
func (cc *consumerChaos) grow(c *consumerPool) {
	cc.t.Helper()
	if len(c.running) == 4 {
		cc.shrink(c)
		return
	}
	cc.stats.note("one consumer more")
	c.grow(1)
}

// shrink stops a process cleanly. A pool that has only two grows instead.
func (cc *consumerChaos) shrink(c *consumerPool) {
	cc.t.Helper()
	if len(c.running) == 2 {
		cc.grow(c)
		return
	}
	cc.stats.note("one consumer less (SIGTERM)")
	c.terminate(cc.pickProcess(c))
}

// freeze stops a process at an arbitrary point, for longer than its session timeout.
func (cc *consumerChaos) freeze(c *consumerPool) {
	cc.t.Helper()
	cc.stats.note("SIGSTOP of a consumer, anywhere")
	h := cc.pickProcess(c)

	h.signal(cc.t, syscall.SIGSTOP)
	c.untrack(h)
	cc.awaitConsumed()
	sleep(cc.t, randomDuration(cc.rng, 2*time.Second))

	h.signal(cc.t, syscall.SIGCONT)
	c.running = append(c.running, h)
}

// truncate empties the table, and fills it again.
func (cc *consumerChaos) truncate() {
	cc.t.Helper()
	cc.stats.note("TRUNCATE")
	sql := "TRUNCATE items"
	if cc.rng.IntN(2) == 0 {
		sql += " RESTART IDENTITY" // IDs are then reused
	}
	execute(cc.t, cc.url, sql)
	cc.insert()
}

// bulk gives every partition a backlog with a truncate in its middle, which the load's edits may
// overtake.
func (cc *consumerChaos) bulk() {
	cc.t.Helper()
	cc.stats.note("a bulk change, a TRUNCATE and another bulk change")
	const insert = "INSERT INTO items (owner, name) SELECT -1, 'cup' FROM generate_series(1, 6000)"
	execute(cc.t, cc.url, insert)
	cc.truncate()
	execute(cc.t, cc.url, insert, "DELETE FROM items WHERE owner = -1")
}

func (cc *consumerChaos) killNode() {
	cc.t.Helper()
	cc.stats.note("kill -9 of kafkasync")
	cc.node.kill(cc.t)
	cc.node = cc.sandbox.start(cc.t)
	cc.node.awaitState(cc.t, "streaming")
}

func (cc *consumerChaos) restartKafka() {
	cc.t.Helper()
	cc.stats.note("restart of Kafka")
	if err := cc.kafka.Stop(); err != nil {
		cc.t.Fatal(err)
	}

	sleep(cc.t, randomDuration(cc.rng, 5*time.Second))
	ctx, cancel := context.WithTimeout(cc.t.Context(), time.Minute)
	defer cancel()
	if err := cc.kafka.Start(ctx); err != nil {
		cc.t.Fatal(err)
	}
}

// freezeHolding makes one process of every pool freeze itself with a batch that is loaded but not
// written, for longer than its session timeout. Meanwhile the held rows are changed or truncated,
// and the other processes handle that. The frozen processes then resume and write their stale rows.
func (cc *consumerChaos) freezeHolding(truncate bool) {
	cc.t.Helper()

	// An attempt proves nothing if a process abandons its batch, because it has resumed too late.
	const attempts = 10
	for range attempts {
		if cc.freezeOnce(truncate) {
			return
		}
	}
	cc.t.Fatalf("got %d attempts in a row in which a resumed process abandoned its batch, "+
		"want one in which all write theirs: "+
		"the machine may be too busy to hand over the partitions within the delay of %s", attempts, cc.delay)
}

func (cc *consumerChaos) freezeOnce(truncate bool) (written bool) {
	cc.t.Helper()

	victims := make([]*consumerProcess, len(cc.pools))
	began := time.Now()
	for i, c := range cc.pools {
		victims[i] = cc.pickProcess(c)
		victims[i].signal(cc.t, syscall.SIGUSR1)
	}

	cc.awaitHolding(victims, (*consumerProcess).stopped)
	var ids []int64
	for i, c := range cc.pools {
		ids = append(ids, victims[i].holding(cc.t)...)
		c.untrack(victims[i])
	}

	cc.awaitConsumed() // the other processes have taken over the partitions
	until := cc.changeHeld(ids, began, truncate)

	for i, c := range cc.pools {
		if err := os.WriteFile(c.Until, []byte(until.Format(time.RFC3339Nano)), 0o600); err != nil {
			cc.t.Fatal(err)
		}
		victims[i].signal(cc.t, syscall.SIGCONT)
		c.running = append(c.running, victims[i])
	}

	written = true
	for i := range cc.pools {
		written = cc.awaitLateWrite(i, victims[i]) && written
	}
	if written {
		what := "changed"
		if truncate {
			what = "truncated"
		}
		cc.stats.note("frozen with a batch that was loaded and not written, then " + what)
	}
	return written
}

// killHolding kills one process of every pool while it holds a loaded, unwritten batch. It first
// leaves the process time to commit the batch's offsets by mistake.
func (cc *consumerChaos) killHolding() {
	cc.t.Helper()
	cc.stats.note("kill -9 with a batch that was loaded and not written")

	victims := make([]*consumerProcess, len(cc.pools))
	before := map[*consumerProcess]int{}
	for i, c := range cc.pools {
		victims[i] = cc.pickProcess(c)
		before[victims[i]] = len(victims[i].outputLines("keeping"))
		victims[i].signal(cc.t, syscall.SIGUSR2)
	}

	cc.awaitHolding(victims, func(h *consumerProcess) bool { return len(h.outputLines("keeping")) > before[h] })
	sleep(cc.t, 500*time.Millisecond) // offsets are committed every 200 ms

	for i, c := range cc.pools {
		c.kill(victims[i])
		c.grow(1)
	}
}

// awaitHolding changes rows until each of the processes holds a batch.
func (cc *consumerChaos) awaitHolding(victims []*consumerProcess, holds func(*consumerProcess) bool) {
	cc.t.Helper()
	var again time.Time
	eventually(cc.t, time.Minute, func() string {
		if time.Now().After(again) {
			// Waiting for a row could deadlock with a writer that locks its rows in another order.
			execute(cc.t, cc.url, "UPDATE items SET n = n + 1 WHERE id IN "+
				"(SELECT id FROM items ORDER BY random() LIMIT 200 FOR UPDATE SKIP LOCKED)")
			again = time.Now().Add(2 * time.Second)
		}
		for i, h := range victims {
			cc.pools[i].requireAlive()
			if !holds(h) {
				return fmt.Sprintf("process %d of %s holds nothing: %s", h.PID(), cc.pools[i].Name, h.Tail(5))
			}
		}
		return ""
	})
}

// changeHeld changes the held rows and waits until the other processes have handled that. It
// returns the deadline for writing the stale rows: shortly before the delay messages that repair
// them.
func (cc *consumerChaos) changeHeld(ids []int64, began time.Time, truncate bool) (until time.Time) {
	cc.t.Helper()
	const little = 2 * time.Second
	if truncate {
		// A truncate has no delay message, so the repair relies on the delay messages of the held
		// batch.
		cc.truncate()
		cc.awaitConsumed()
		return began.Add(cc.delay - little)
	}

	all := strings.Trim(strings.ReplaceAll(fmt.Sprint(ids), " ", ","), "[]")
	changed := time.Now()
	execute(cc.t, cc.url, "BEGIN",
		"UPDATE items SET n = n + 1000 WHERE id % 3 = 0 AND id IN ("+all+")",
		"DELETE FROM items WHERE id % 3 = 1 AND id IN ("+all+")",
		"UPDATE items SET id = nextval('items_id_seq') WHERE id % 3 = 2 AND id IN ("+all+")",
		"COMMIT")
	cc.awaitConsumed()
	return changed.Add(cc.delay - little)
}

// awaitLateWrite waits until a resumed process has written or abandoned its batch. The index must
// have rejected every row.
func (cc *consumerChaos) awaitLateWrite(i int, h *consumerProcess) (written bool) {
	cc.t.Helper()

	held := h.outputLines("holding")
	var refused []string
	eventually(cc.t, time.Minute, func() string {
		cc.pools[i].requireAlive()
		refused = h.outputLines("written")
		if len(refused)+len(h.outputLines("late")) < len(held) {
			return fmt.Sprintf("the consumer of %s has not written what it held: %s", cc.pools[i].Name, h.Tail(5))
		}
		return ""
	})

	if len(refused) <= h.written {
		cc.t.Logf("a consumer of %s has not written what it held: %s",
			cc.pools[i].Name, strings.Join(h.outputLines("late"), "; "))
		return false
	}

	h.written = len(refused)
	rows := len(h.holding(cc.t))
	cc.stats.held[i] += rows
	if last := refused[len(refused)-1]; i == indexPool && last != strconv.Itoa(rows) {
		cc.t.Errorf("got %s writes rejected by the index, of the %d rows that a frozen process held, want all of them",
			last, rows)
	}
	return true
}
