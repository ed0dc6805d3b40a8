package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// storeMigration is a store with tables of its own, and a change that no ordinary row event shows.
type storeMigration struct {
	on             string // the databases that it applies to
	schema, change string
	queryShape     // reconciled: the change needs a pass
}

func storeMigrations() map[string]storeMigration {
	joined := func(name, text string) string {
		return fmt.Sprintf("SELECT i.id, (SELECT CONCAT('n', %s) FROM %s j WHERE j.id = i.id) AS text FROM items i",
			text, name)
	}

	return map[string]storeMigration{
		"column": {
			"postgres mysql mariadb",
			"CREATE TABLE brands (id INT PRIMARY KEY, name VARCHAR(9)); INSERT INTO brands VALUES (1, 'acme')",
			`ALTER TABLE brands ADD COLUMN upper_name VARCHAR(9); UPDATE brands SET upper_name = UPPER(name);
				ALTER TABLE brands DROP COLUMN name; ALTER TABLE brands RENAME COLUMN upper_name TO name`,
			queryShape{"items", joined("brands", "MAX(name)"), true},
		},
		"partition": {
			"postgres", `CREATE TABLE events (id INT PRIMARY KEY) PARTITION BY LIST (id);
				CREATE TABLE events_1 PARTITION OF events FOR VALUES IN (1); INSERT INTO events VALUES (1)`,
			`CREATE TABLE events_2 (LIKE events INCLUDING ALL); INSERT INTO events_2 VALUES (2);
				ALTER TABLE events ATTACH PARTITION events_2 FOR VALUES IN (2); DROP TABLE events_1`,
			queryShape{"events", "SELECT id, 'event' AS text FROM events", true},
		},
		"online": {
			"mysql mariadb",
			"CREATE TABLE tags (id INT PRIMARY KEY, name VARCHAR(9)); INSERT INTO tags VALUES (1, 'a'), (2, 'a')",
			`CREATE TABLE _tags_new LIKE tags;
				ALTER TABLE _tags_new ADD UNIQUE (name);
				INSERT IGNORE INTO _tags_new SELECT * FROM tags;
				RENAME TABLE tags TO _tags_old, _tags_new TO tags`,
			queryShape{"tags", "SELECT id, name AS text FROM tags", true},
		},
		"versioned": {
			"mariadb",
			"CREATE TABLE prices (id INT, amount INT, KEY (id)) WITH SYSTEM VERSIONING; " +
				"INSERT INTO prices VALUES (1, 5), (1, 9)",
			"DELETE FROM prices WHERE amount = 5",
			queryShape{"items", joined("prices", "COUNT(*)"), false},
		},
		"history": {
			"mariadb",
			"CREATE TABLE offers (id INT PRIMARY KEY, name VARCHAR(9)) WITH SYSTEM VERSIONING; " +
				"INSERT INTO offers VALUES (1, 'a'), (2, 'b')",
			"DELETE FROM offers WHERE id = 1; UPDATE offers SET name = 'c'; DELETE HISTORY FROM offers",
			queryShape{"offers", "SELECT id, name AS text FROM offers", false},
		},
	}
}

func TestStore_StaysInSyncAcrossSchemaMigrations(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for kind, start := range sourceDBs() {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()

			l := &shapesFixture{
				sandbox: newSandbox(t, raceBuild, "", ""),
				t:       t,
				db:      start(t),
				shapes:  map[string]queryShape{},
			}
			l.cache = goredis.NewClient(&goredis.Options{Addr: devtest.Redis(t).Addr()})
			t.Cleanup(func() { noError(t, l.cache.Close()) })

			l.db.exec("CREATE TABLE items (id INT PRIMARY KEY); INSERT INTO items VALUES (1)")
			for name, m := range storeMigrations() {
				if strings.Contains(m.on, kind) {
					l.db.exec(m.schema)
					l.shapes[name] = m.queryShape
				}
			}
			if kind == "postgres" { // otherwise no update is skipped
				l.db.exec("ALTER TABLE brands REPLICA IDENTITY FULL")
			}

			l.run()
			l.awaitStores(t, "all following", func(all []api.Store) bool {
				return len(all) == len(l.shapes) && !slices.ContainsFunc(all, func(s api.Store) bool {
					return s.State != api.StoreFollowing
				})
			})

			for name := range l.shapes {
				for statement := range strings.SplitSeq(storeMigrations()[name].change, ";") {
					l.db.exec(statement)
					// so that no load happens to see the finished migration
					if strings.Contains(statement, "UPDATE") {
						l.mustRun(t, "store", "wait", name)
					}
				}
			}

			l.awaitEqual("the migrations", true)
		})
	}
}
