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

// consumerPool is the processes of one name, which keep one store equal to the table.
type consumerPool struct {
	consumerSpec

	t       testing.TB
	running []*consumerProcess // that run
	all     []*consumerProcess // that ever ran
	cache   *redisCache        // nil: it is an index
}

// consumerProcess is a process.
type consumerProcess struct {
	process

	written int // times that it has written what it was frozen with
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
		encoded, err := json.Marshal(c.consumerSpec)
		if err != nil {
			c.t.Fatal(err)
		}
		cmd := exec.CommandContext(context.WithoutCancel(c.t.Context()), self)
		cmd.Env = append(os.Environ(), childConsumerVariable+"="+string(encoded))
		h := &consumerProcess{process: launch(c.t, "a consumer of "+c.Name, cmd)}
		c.running, c.all = append(c.running, h), append(c.all, h)
	}
	for _, h := range c.running[len(c.running)-n:] {
		eventually(c.t, time.Minute, func() string {
			c.requireAlive()
			return contains("the log of a consumer", h.Log(), "ready for signals")
		})
	}
}

// untrack takes one of the processes out of those that run.
func (c *consumerPool) untrack(h *consumerProcess) {
	c.running = slices.DeleteFunc(c.running, func(other *consumerProcess) bool { return other == h })
}

func (c *consumerPool) kill(h *consumerProcess) {
	c.t.Helper()
	c.untrack(h)
	h.kill(c.t)
}

// terminate ends one in order, which gives its partitions back.
func (c *consumerPool) terminate(h *consumerProcess) {
	c.t.Helper()
	c.untrack(h)
	h.signal(c.t, syscall.SIGTERM)
	if code := h.exit(c.t); code != 0 {
		c.t.Errorf("a consumer of %s: got exit status %d after SIGTERM, want 0:\n%s", c.Name, code, h.Tail(20))
	}
}

// requireAlive fails the test if one has ended by itself.
func (c *consumerPool) requireAlive() {
	c.t.Helper()
	for _, h := range c.running {
		if !h.alive() {
			c.t.Fatalf("a consumer of %s has ended by itself:\n%s", c.Name, h.Tail(40))
		}
	}
}

// outputLines are the lines in which it has said something that begins so, without the beginning.
func (h *consumerProcess) outputLines(beginning string) (all []string) {
	for line := range strings.Lines(h.Log()) {
		if rest, is := strings.CutPrefix(strings.TrimSuffix(line, "\n"), beginning+" "); is {
			all = append(all, rest)
		}
	}
	return all
}

// refused is how many writes the store has refused it.
func (h *consumerProcess) refused() (total int) {
	for _, text := range append(h.outputLines("refused"), h.outputLines("written")...) {
		n, _ := strconv.Atoi(text)
		total += n
	}
	return total
}

// holding are the rows that it was frozen with last.
func (h *consumerProcess) holding(t testing.TB) (ids []int64) {
	t.Helper()
	all := h.outputLines("holding")
	if len(all) == 0 {
		return nil
	}
	if err := json.Unmarshal([]byte(all[len(all)-1]), &ids); err != nil {
		t.Fatal(err)
	}
	return ids
}

// stopped reports whether it was stopped by a signal.
func (h *consumerProcess) stopped() bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", h.PID()))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	return strings.HasPrefix(rest, "T ")
}

// rows is all that the store has.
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

// healed is how many rows only a delay message has put right, of late.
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

// resetHealed begins to count healed rows anew.
func (c *consumerPool) resetHealed() {
	c.t.Helper()
	if c.cache == nil {
		execute(c.t, c.Address, "UPDATE docs SET healed = false WHERE healed")
	} else if _, err := c.cache.redis.do(c.t.Context(), "DEL", c.cache.healed()); err != nil {
		c.t.Fatal(err)
	}
}

// refused is how many writes the store has refused.
func (c *consumerPool) refused() (total int) {
	for _, h := range c.all {
		total += h.refused()
	}
	return total
}

// queryPairs are rows of an id and a text.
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
		if _, err := pgx.ForEachRow(rows, []any{&id, &text}, func() error {
			all[id] = text
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	})
	return all
}
