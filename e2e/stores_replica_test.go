package e2e_test

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const replicaQuery = "SELECT id, name AS text FROM products"

// replicaFixture is a Redis store whose pipeline has a read replica.
type replicaFixture struct {
	*storeFixture
	db      *failoverDB
	flavour string
	replica *standbyServer
	cache   *goredis.Client
}

// For an unrelated server and a load balancer, see
// TestReadReplica_IsUsedOnlyIfCaughtUpAndNotDivergedFromPrimary.
func TestReadReplica_StaleRowsNeverReachCache(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	onEachDatabase(t, devtest.DefaultPostgresVersion(), func(t *testing.T, flavour string, db *failoverDB) {
		db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES " +
			thousandRows(func(int) string { return "repeat('x', 2000)" }))

		s := &replicaFixture{
			storeFixture: newStoreFixtureOn(t, "embedded", db.sourceDB, productsRule),
			db:           db,
			flavour:      flavour,
			replica:      db.standby(),
		}
		s.baseConfig = regexp.MustCompile(`\b(postgres|mysql|mariadb): \{`).ReplaceAllString(s.baseConfig,
			fmt.Sprintf("${0}read_url: %q, ", s.replica.url))

		var target string
		s.cache, target = startDedicatedCache(t)
		s.run(replicaQuery, map[string]string{"cache": target})
		s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")

		s.checkReplicaFinding("the replica at read_url follows the primary")
		s.checkVerifyUsesReplica()

		s.replica.exec(s.either("SELECT pg_wal_replay_pause()", "STOP REPLICA SQL_THREAD"))
		s.checkRepairDespiteStaleReplica(1, "too far behind")

		s.replica.exec(s.either("SELECT pg_wal_replay_resume()", "START REPLICA SQL_THREAD"))
		s.replica.promote()
		s.replica.exec("DELETE FROM products WHERE id > 100; UPDATE products SET name = 'promoted' WHERE id > 10")
		s.checkRepairDespiteStaleReplica(2, "not in the primary's history")
		s.checkReplicaFinding("not in the primary's history")
	})
}

func (f *replicaFixture) either(postgres, others string) string {
	if f.flavour == "postgres" {
		return postgres
	}
	return others
}

func (f *replicaFixture) checkReplicaFinding(text string) {
	f.t.Helper()
	if out, _, _ := f.command(f.t, "check"); missingText("check", oneLine(out), "S40", text) != "" {
		f.t.Errorf("got %q from check, want %q:\n%s", regexp.MustCompile("S40.*").FindString(out), text, out)
	}
}

// rowsRead estimates how many products the primary has read.
func (f *replicaFixture) rowsRead() int {
	status := map[string]string{"mysql": "performance_schema", "mariadb": "information_schema"}[f.flavour] +
		".global_status"
	// A session reports its statistics when it ends, or after 10 idle seconds. So end the
	// backfill's session too, or its rows may be counted during a later verification.
	if f.flavour == "postgres" {
		f.db.exec(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name LIKE '% stores'
			OR application_name LIKE 'kafkasync %' AND query LIKE '%FROM ONLY "public"."products"%'`)
	}

	rows, err := f.db.rows(f.t.Context(), f.either(
		"SELECT 1::bigint, (idx_tup_fetch + seq_tup_read)::text FROM pg_stat_user_tables WHERE relname = 'products'",
		"SELECT 1, CAST(VARIABLE_VALUE DIV 2000 AS CHAR) FROM "+status+" WHERE VARIABLE_NAME = 'BYTES_SENT'",
	))
	must(f.t, err)
	n, err := strconv.Atoi(rows[1])
	must(f.t, err)
	return n
}

func (f *replicaFixture) checkVerifyUsesReplica() {
	before := f.rowsRead()
	f.replica.catchUp()
	f.mustRun(f.t, "store", "verify", "cache")
	if read := f.rowsRead() - before; read > 500 {
		f.t.Errorf("got %d rows from the primary for a verification of 1000 documents, want them from the replica",
			read)
	}
}

// checkRepairDespiteStaleReplica makes a document stale, and equal to the replica's row.
func (f *replicaFixture) checkRepairDespiteStaleReplica(id int, why string) {
	t := f.t
	key := "p:" + strconv.Itoa(id)
	old, err := f.cache.Get(t.Context(), key).Result()
	must(t, err)

	f.db.exec(fmt.Sprintf("UPDATE products SET name = 'new' WHERE id = %d; "+
		"INSERT INTO products (id, name) VALUES (%d, 'new')", id, 1000+id))
	f.mustRun(t, "store", "wait", "cache")

	must(t, f.cache.Set(t.Context(), key, old, 0).Err())
	f.db.exec("ALTER TABLE products ADD COLUMN unused INT; ALTER TABLE products DROP COLUMN unused") // requests a pass
	f.mustRun(t, "store", "wait", "cache", "--strict", "--timeout", "110s")

	want, err := f.db.rows(t.Context(), replicaQuery)
	must(t, err)
	if problem := diffTexts(cachedTexts(t, f.cache, "p:", 1010), want); problem != "" {
		t.Errorf("with a replica that is %s: %.200s", why, problem)
	}

	f.awaitStores(t, "a warning that the replica is "+why, func(all []api.Store) bool {
		return all[0].Drift == nil && strings.Contains(fmt.Sprint(all[0].Warnings), why)
	})
}
