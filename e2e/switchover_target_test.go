package e2e_test

import (
	"context"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// cacheBehindName is a loaded store whose Redis address leads to old.
type cacheBehindName struct {
	*storeFixture
	db        *sourceDB
	host      *hostName
	old, next *goredis.Client
}

func startCacheBehindName(t *testing.T) cacheBehindName {
	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1, 'teapot')")

	old, _ := startDedicatedCache(t)
	next, _ := startDedicatedCache(t)
	name := newHostName(t, old.Options().Addr)
	s := newStoreFixtureOn(t, "embedded", db, productsRule)
	s.run(replicaQuery, map[string]string{"cache": "redis: {url: 'redis://" + name.address + "', prefix: 'p:'}"})
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")
	return cacheBehindName{storeFixture: s, db: db, host: name, old: old, next: next}
}

func TestStoreWaitAndVerify_UseTheServerThatApplicationsReach(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()
	s := startCacheBehindName(t)

	s.host.pointAt(s.next.Options().Addr)
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")
	if got := cachedTexts(t, s.next, "p:", 1); got[1] != "teapot" {
		t.Errorf("got %v on the new server after store wait, want the document", got)
	}

	before := s.host.dials.Load()
	s.mustRun(t, "store", "verify", "cache")
	if s.host.dials.Load() == before {
		t.Error("got a verification over old connections, want new ones")
	}
}

func TestStore_WaitsUntilTargetAddressSettles(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()
	s := startCacheBehindName(t)

	s.host.pointAt(s.old.Options().Addr, s.next.Options().Addr)
	s.awaitStores(t, "a store that names the address", func(all []api.Store) bool {
		s.command(t, "store", "wait", "cache", "--timeout", "1s") // reconnects at once
		return strings.Contains(all[0].Error, "alternates between servers")
	})
	s.db.exec("UPDATE products SET name = 'kettle'")

	s.host.pointAt(s.old.Options().Addr)
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")
	if got, stray := cachedTexts(t, s.old, "p:", 1), s.next.DBSize(t.Context()).Val(); got[1] != "kettle" || stray > 0 {
		t.Errorf("got %v, and %d keys on the other server, want the edit and no reindex there", got, stray)
	}
}

// alwaysFresh ends a table target's epoch while it waits for each connection.
type alwaysFresh struct {
	context.Context //nolint:containedctx // it is a context

	reconnect func()
}

func (f alwaysFresh) Done() <-chan struct{} {
	f.reconnect()
	return f.Context.Done()
}

func TestTableTarget_StartsReindexOnOneServer(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()
	l := newTableLink(t).(*poolLink)
	l.promote()
	l.pointAt(l.old, l.next)
	must(t, l.use(alwaysFresh{t.Context(), l.reconnect}))
}
