package e2e_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStore_WaitsUntilTargetAddressSettles(t *testing.T) {
	tier.Set(t, tier.Outage)
	t.Parallel()
	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1, 'teapot')")
	old, _ := ownCache(t)
	next, _ := ownCache(t)
	name, s := newHostName(t, old.Options().Addr), newStoreSiteOn(t, "embedded", db, productsRule)
	s.run(replicaQuery, map[string]string{"cache": "redis: {url: 'redis://" + name.address + "', prefix: 'p:'}"})
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")

	name.pointAt(old.Options().Addr, next.Options().Addr)
	s.awaitStores(t, "a store that names the address", func(all []api.Store) bool {
		s.command(t, "store", "wait", "cache", "--timeout", "1s") // reconnects at once
		return strings.Contains(all[0].Error, "alternates between servers")
	})
	db.exec("UPDATE products SET name = 'kettle'")

	name.pointAt(old.Options().Addr)
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")
	if got, stray := cachedTexts(t, old, "p:", 1), next.DBSize(t.Context()).Val(); got[1] != "kettle" || stray > 0 {
		t.Errorf("got %v, and %d keys on the other server, want the edit and no reindex there", got, stray)
	}
}
