package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// consumerPool is the processes of one consumer group, which keep one store equal to the table.
type consumerPool struct {
	consumerSpec

	t       testing.TB
	running []*consumerProcess
	all     []*consumerProcess // every process that was started
	cache   *redisCache        // nil if the store is an index
}

// consumerProcess is a child process that runs a consumer.
type consumerProcess struct {
	process

	instance string
	written  int // number of held batches that it has written after a freeze
}

func newConsumerPool(t testing.TB, e consumerSpec) *consumerPool {
	t.Helper()
	e.Until = filepath.Join(t.TempDir(), "until")
	c := &consumerPool{consumerSpec: e, t: t}
	if e.Store == "cache" {
		c.cache = &redisCache{redis: &redisClient{address: e.Address}, name: e.Name}
	} else {
		execute(t, e.Address, indexSchema)
	}
	return c
}

// grow starts processes, which end with the test.
func (c *consumerPool) grow(n int) {
	c.t.Helper()
	self, err := os.Executable()
	if err != nil {
		c.t.Fatal(err)
	}

	for range n {
		spec := c.consumerSpec
		for i := 0; spec.Instance == "" || c.isAlive(spec.Instance); i++ { // as a StatefulSet does
			spec.Instance = fmt.Sprint("pod-", i)
		}
		encoded, err := json.Marshal(spec)
		if err != nil {
			c.t.Fatal(err)
		}

		cmd := exec.CommandContext(context.WithoutCancel(c.t.Context()), self)
		cmd.Env = append(os.Environ(), childConsumerVariable+"="+string(encoded))
		h := &consumerProcess{process: launch(c.t, "a consumer of "+c.Name, cmd), instance: spec.Instance}
		c.running = append(c.running, h)
		c.all = append(c.all, h)
	}

	for _, h := range c.running[len(c.running)-n:] {
		eventually(c.t, time.Minute, func() string {
			c.requireAlive()
			return missingText("the log of a consumer", h.Log(), "ready for signals")
		})
	}
}

func (c *consumerPool) isAlive(instance string) bool {
	return slices.ContainsFunc(c.all, func(h *consumerProcess) bool { return h.instance == instance && h.alive() })
}

// untrack removes a process from the running ones.
func (c *consumerPool) untrack(h *consumerProcess) {
	c.running = slices.DeleteFunc(c.running, func(other *consumerProcess) bool { return other == h })
}

func (c *consumerPool) kill(h *consumerProcess) {
	c.t.Helper()
	c.untrack(h)
	h.kill(c.t)
}

// terminate stops a process cleanly, which releases its partitions.
func (c *consumerPool) terminate(h *consumerProcess) {
	c.t.Helper()
	c.untrack(h)
	h.signal(c.t, syscall.SIGTERM)
	if code := h.exit(c.t); code != 0 {
		c.t.Errorf("a consumer of %s: got exit status %d after SIGTERM, want 0:\n%s", c.Name, code, h.Tail(20))
	}
}

// requireAlive fails the test if a process has exited by itself.
func (c *consumerPool) requireAlive() {
	c.t.Helper()
	for _, h := range c.running {
		if !h.alive() {
			c.t.Fatalf("a consumer of %s has ended by itself:\n%s", c.Name, h.Tail(40))
		}
	}
}

// outputLines returns the rest of each output line that starts with the given word.
func (p *consumerProcess) outputLines(beginning string) (all []string) {
	for line := range strings.Lines(p.Log()) {
		if rest, ok := strings.CutPrefix(strings.TrimSuffix(line, "\n"), beginning+" "); ok {
			all = append(all, rest)
		}
	}
	return all
}

// refused returns how many writes of the process the store has rejected.
func (p *consumerProcess) refused() (total int) {
	for _, text := range append(p.outputLines("refused"), p.outputLines("written")...) {
		n, _ := strconv.Atoi(text)
		total += n
	}
	return total
}

// holding returns the IDs of the rows that the process held at its last freeze.
func (p *consumerProcess) holding(t testing.TB) (ids []int64) {
	t.Helper()
	all := p.outputLines("holding")
	if len(all) == 0 {
		return nil
	}
	if err := json.Unmarshal([]byte(all[len(all)-1]), &ids); err != nil {
		t.Fatal(err)
	}
	return ids
}

// stopped reports whether it was stopped by a signal.
func (p *consumerProcess) stopped() bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	return strings.HasPrefix(rest, "T ")
}

// rows returns the contents of the store.
func (c *consumerPool) rows() map[int64]string {
	c.t.Helper()
	if c.cache == nil {
		return queryPairs(c.t, c.Address, "SELECT id, content FROM docs WHERE content IS NOT NULL")
	}
	all, err := c.cache.rows(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	return all
}

// healed returns how many rows only a delay message has repaired since resetHealed.
func (c *consumerPool) healed() int {
	c.t.Helper()
	if c.cache == nil {
		return query[int](c.t, c.Address, "SELECT count(*) FROM docs WHERE healed")
	}
	n, err := c.cache.redis.do(c.t.Context(), "SCARD", c.cache.healed())
	if err != nil {
		c.t.Fatal(err)
	}
	return int(n.(int64))
}

// resetHealed resets the count of repaired rows.
func (c *consumerPool) resetHealed() {
	c.t.Helper()
	if c.cache == nil {
		execute(c.t, c.Address, "UPDATE docs SET healed = false WHERE healed")
	} else if _, err := c.cache.redis.do(c.t.Context(), "DEL", c.cache.healed()); err != nil {
		c.t.Fatal(err)
	}
}

// refused returns how many writes the store has rejected.
func (c *consumerPool) refused() (total int) {
	for _, h := range c.all {
		total += h.refused()
	}
	return total
}

// queryPairs runs a query that returns an ID and a text.
func queryPairs(t testing.TB, url, sql string) map[int64]string {
	t.Helper()
	all := map[int64]string{}
	withConn(t, url, func(conn *pgx.Conn) {
		rows, err := conn.Query(t.Context(), sql)
		if err != nil {
			t.Fatal(err)
		}

		var id int64
		var text string
		_, err = pgx.ForEachRow(rows, []any{&id, &text}, func() error {
			all[id] = text
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
	return all
}
