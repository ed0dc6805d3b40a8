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
	errand

	t     testing.TB
	hands []*hand // that run
	all   []*hand // that ever ran
	cache *cache  // nil: it is an index
}

// hand is a process.
type hand struct {
	process

	written int // times that it has written what it was frozen with
}

func newConsumerPool(t testing.TB, e errand) *consumerPool {
	t.Helper()
	e.Until = filepath.Join(t.TempDir(), "until")
	c := &consumerPool{errand: e, t: t}
	if e.Store == "cache" {
		c.cache = &cache{redis: &redis{address: e.Address}, name: e.Name}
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
		encoded, err := json.Marshal(c.errand)
		if err != nil {
			c.t.Fatal(err)
		}
		cmd := exec.CommandContext(context.WithoutCancel(c.t.Context()), self)
		cmd.Env = append(os.Environ(), followerVariable+"="+string(encoded))
		h := &hand{process: launch(c.t, "a consumer of "+c.Name, cmd)}
		c.hands, c.all = append(c.hands, h), append(c.all, h)
	}
	for _, h := range c.hands[len(c.hands)-n:] {
		eventually(c.t, time.Minute, func() string {
			c.live()
			return contains("the log of a consumer", h.Log(), "ready for signals")
		})
	}
}

// without takes one of the processes out of those that run.
func (c *consumerPool) without(h *hand) {
	c.hands = slices.DeleteFunc(c.hands, func(other *hand) bool { return other == h })
}

func (c *consumerPool) kill(h *hand) {
	c.t.Helper()
	c.without(h)
	h.kill(c.t)
}

// terminate ends one in order, which gives its partitions back.
func (c *consumerPool) terminate(h *hand) {
	c.t.Helper()
	c.without(h)
	h.signal(c.t, syscall.SIGTERM)
	if code := h.exit(c.t); code != 0 {
		c.t.Errorf("a consumer of %s: got exit status %d after SIGTERM, want 0:\n%s", c.Name, code, h.Tail(20))
	}
}

// live fails the test if one has ended by itself.
func (c *consumerPool) live() {
	c.t.Helper()
	for _, h := range c.hands {
		if !h.alive() {
			c.t.Fatalf("a consumer of %s has ended by itself:\n%s", c.Name, h.Tail(40))
		}
	}
}

// said are the lines in which it has said something that begins so, without the beginning.
func (h *hand) said(beginning string) (all []string) {
	for line := range strings.Lines(h.Log()) {
		if rest, is := strings.CutPrefix(strings.TrimSuffix(line, "\n"), beginning+" "); is {
			all = append(all, rest)
		}
	}
	return all
}

// refused is how many writes the store has refused it.
func (h *hand) refused() (total int) {
	for _, text := range append(h.said("refused"), h.said("written")...) {
		n, _ := strconv.Atoi(text)
		total += n
	}
	return total
}

// holding are the rows that it was frozen with last.
func (h *hand) holding(t testing.TB) (ids []int64) {
	t.Helper()
	all := h.said("holding")
	if len(all) == 0 {
		return nil
	}
	if err := json.Unmarshal([]byte(all[len(all)-1]), &ids); err != nil {
		t.Fatal(err)
	}
	return ids
}

// stopped reports whether it was stopped by a signal.
func (h *hand) stopped() bool {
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
		return pairs(c.t, c.Address, "SELECT id, content FROM docs WHERE content IS NOT NULL")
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

// forget begins to count healed rows anew.
func (c *consumerPool) forget() {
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

// pairs are rows of an id and a text.
func pairs(t testing.TB, url, sql string) map[int64]string {
	t.Helper()
	all := map[int64]string{}
	connected(t, url, func(conn *pgx.Conn) {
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
