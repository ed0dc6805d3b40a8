package e2e_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The only server is read-only for maintenance, and an administrator still changes a row.
func TestStoreWait_PassesOnReadOnlyPrimary(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	for _, flavour := range []string{"mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()
			db := newMySQLDB(t, flavour)
			db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1, 'old')")

			cache, target := startDedicatedCache(t)
			s := newStoreFixtureOn(t, "embedded", db, productsRule)
			s.run("SELECT id, name AS text FROM products", map[string]string{"cache": target})
			s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")

			db.exec("SET GLOBAL read_only = ON")
			eventually(t, time.Minute, func() string {
				out, _, _ := s.command(t, "status")
				return missingText("status", oneLine(out), "is read-only")
			})

			db.exec("UPDATE products SET name = 'new'")
			s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")
			if got := cachedTexts(t, cache, "p:", 1)[1]; got != "new" {
				t.Errorf("got %q after the wait, want %q", got, "new")
			}
		})
	}
}
