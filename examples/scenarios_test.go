package examples_test

import (
	"maps"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// scenario is something that every consumer must survive. It begins with the products 1 to 100.
type scenario struct {
	name string
	play func(*testing.T, *stage)
}

func statements(all ...string) func(*testing.T, *stage) {
	return func(t *testing.T, s *stage) {
		for _, sql := range all {
			s.exec(t, sql)
		}
	}
}

// largeIDs differ only in the bits that a float64 loses.
const largeIDs = `INSERT INTO products (id, name, price)
	SELECT 9007199254740992 + n, 'large ' || n, 1 FROM generate_series(0, 5) n`

func scenarios() []scenario {
	return []scenario{
		{"inserts, updates, deletes and new keys", statements(
			"INSERT INTO products (id, name, price) VALUES (-1, 'negative', 1), (0, 'zero', 1)",
			"UPDATE products SET price = price + 1 WHERE id % 2 = 0",
			"DELETE FROM products WHERE id % 10 = 1",
			"UPDATE products SET id = id + 1000 WHERE id % 7 = 3")},
		{"ids above 2^53", func(t *testing.T, s *stage) {
			s.exec(t, largeIDs)
			s.requireEqualCopies(t)
			s.exec(t, "UPDATE products SET name = 'changed' WHERE id = 9007199254740993")
			s.exec(t, "DELETE FROM products WHERE id = 9007199254740995")
		}},
		{"a truncate", statements("TRUNCATE products", "INSERT INTO products (id, name, price) VALUES (5, 'later', 1)")},
		{"another table on the topic", func(t *testing.T, s *stage) {
			statements("INSERT INTO offers SELECT generate_series(1, 9)", "DELETE FROM offers WHERE id = 1", "TRUNCATE offers")(t, s)
			s.backfill(t, "--table", "public.offers")
		}},
		{"a sweep after missed changes", func(t *testing.T, s *stage) {
			s.exec(t, largeIDs)
			s.requireEqualCopies(t)
			s.miss(t, "DELETE FROM products WHERE id % 3 = 0", "UPDATE products SET name = 'unseen' WHERE id = 1")
			s.backfill(t)
		}},
		{"a sweep of an empty table", func(t *testing.T, s *stage) {
			s.miss(t, "DELETE FROM products")
			s.backfill(t)
		}},
		{"a backfill of ids after missed changes", func(t *testing.T, s *stage) {
			s.miss(t, "DELETE FROM products WHERE id = 7", "UPDATE products SET name = 'unseen' WHERE id = 8")
			s.backfill(t, "--id", "7", "--id", "8")
		}},
	}
}

func TestExamples_PassEveryScenario(t *testing.T) {
	tier.Set(t, tier.Examples)
	for _, bigint := range []string{"number", "string"} {
		t.Run(bigint, func(t *testing.T) {
			s := newStage(t, bigint)
			for _, one := range scenarios() {
				t.Logf("scenario: %s", one.name)
				s.exec(t, "DELETE FROM products")
				s.exec(t, "INSERT INTO products (id, name, price) SELECT n, 'product ' || n, n FROM generate_series(1, 100) n")
				s.requireEqualCopies(t)

				one.play(t, s)
				s.requireEqualCopies(t)
			}

			t.Log("scenario: a dropped table")
			s.dropProducts(t)
		})
	}
}

// dropProducts is the last scenario. The examples get to some messages only after the drop.
func (s *stage) dropProducts(t *testing.T) {
	t.Helper()
	for _, e := range s.examples {
		s.awaitConsumed(t, e.name) // see miss
	}

	s.stopAll(t)
	s.exec(t, "UPDATE products SET name = 'last' WHERE id <= 20")
	s.awaitDelayMessages(t)
	s.exec(t, "DROP TABLE products CASCADE")

	s.eventually(t, func() string { // until the node has seen the drop
		approve := []string{"table", "forget", "shop", "public.products", "--truncate", "--yes", "-c", s.config}
		out, err := exec.CommandContext(t.Context(), filepath.Join(s.bin, "kafkasync"), approve...).CombinedOutput()
		return problem(nil, err == nil, "got %s, want the truncate approved", out)
	})
	s.awaitTruncateOfDroppedTable(t)

	s.startAll(t)
	for _, e := range s.examples {
		s.awaitConsumed(t, e.name)
		if e.name == "cache" { // reading it would query the table
			continue
		}
		if wrong := differences(nil, e.read(t, e)); wrong != "" {
			t.Fatalf("%s: %s", e.name, wrong)
		}
	}
}

func (s *stage) awaitTruncateOfDroppedTable(t *testing.T) {
	t.Helper()
	s.eventually(t, func() string {
		found := false
		topic := tail.Options{Brokers: []string{s.brokers}, Topic: s.topic, FromBeginning: true, ToEnd: true}
		err := tail.Run(t.Context(), topic, func(m kafkasync.Message) error {
			found = found || m.Dropped
			return nil
		})
		return problem(err, found, "got no truncate of the dropped table, want one")
	})
}

// miss runs statements whose messages no example gets. Their delay messages are skipped too.
func (s *stage) miss(t *testing.T, sql ...string) {
	t.Helper()

	// An example that is still starting would not shut down cleanly, and could leave its file locked.
	s.exec(t, "UPDATE products SET price = price + 1 WHERE id = 2")
	for _, e := range s.examples {
		s.awaitConsumed(t, e.name)
	}

	s.stopAll(t)
	statements(sql...)(t, s)
	s.awaitDelayMessages(t)

	for _, e := range s.examples {
		cfg := consumer.Config{Brokers: []string{s.brokers}, Topics: []string{s.topic}, Name: s.group(e.name)}
		s.eventually(t, func() string { // until the group has noticed that its member has left
			_, err := consumer.Reset(t.Context(), cfg, consumer.Latest())
			return problem(err, true, "")
		})
	}
	s.startAll(t)
}

// requireEqualCopies waits for the examples, and compares their data with the table.
func (s *stage) requireEqualCopies(t *testing.T) {
	t.Helper()
	want := s.table(t)
	maps.Copy(s.everSeen, want)

	for _, e := range s.examples {
		s.awaitConsumed(t, e.name)
		if wrong := differences(want, e.read(t, e)); wrong != "" {
			t.Fatalf("%s: %s", e.name, wrong)
		}
	}
}

// The scenarios run the manual's handler as a part of the cache.
func TestManual_InvalidatorIsThatOfCache(t *testing.T) {
	_, section, _ := strings.Cut(string(readFile(t, "../docs/reference/go-library.md")), "## Custom handlers\n\n```go\n")
	_, body, _ := strings.Cut(section, "\n")
	body, _, _ = strings.Cut(body, "}))")

	cache := strings.ReplaceAll(string(readFile(t, "cache/cache.go")), "c.invalidate", "invalidate")
	if body == "" || !strings.Contains(cache, body) {
		t.Errorf("got this handler in the manual, want that of cache/cache.go:\n%s", body)
	}
}

func TestIndexer_HasAtMost60Lines(t *testing.T) {
	if lines := strings.Count(string(readFile(t, "indexer/main.go")), "\n"); lines > 60 {
		t.Errorf("got %d lines, want at most 60", lines)
	}
}
