package documents_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestListTables_TellsTraitsFromStructure(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE owners (id int PRIMARY KEY)", "CREATE TABLE posts (id int PRIMARY KEY, owner int)")
		l := db.loader(t, route.Encoding{})

		steps := []struct {
			sql     string
			changes bool
		}{
			{"CREATE INDEX one ON posts (owner)", true},
			{db.either("ALTER INDEX one RENAME TO two", "ALTER TABLE posts RENAME INDEX one TO two"), false},
			{
				"ALTER TABLE posts ADD CONSTRAINT link FOREIGN KEY (owner) REFERENCES owners (id) ON DELETE CASCADE",
				db.kind != pg,
			},
			{"ALTER TABLE posts DROP " + db.either("CONSTRAINT", "FOREIGN KEY") + " link", db.kind != pg},
		}
		for _, step := range steps {
			db.awaitCacheableVersion(t, l)
			before := db.listPosts(t, l)
			db.run(t, step.sql)

			after := db.listPosts(t, l)
			if (after.Traits != before.Traits) != step.changes ||
				after.Structure != before.Structure || after.Identity != before.Identity {
				t.Errorf("%s: got %+v after %+v, want other traits (%t) and nothing else",
					step.sql, after, before, step.changes)
			}
		}
	})
}

func (db database) listPosts(t *testing.T, l source.Loader) source.TableState {
	t.Helper()
	schema, name := source.SplitName(db.table("posts"))

	tables, err := l.ListTables(t.Context(), schema, []string{name})
	if err != nil || len(tables) != 1 {
		t.Fatalf("got %v and %v, want one table", tables, err)
	}
	return tables[0]
}

// awaitCacheableVersion waits until the last DDL is so old that MySQL's traits are cached.
func (db database) awaitCacheableVersion(t *testing.T, l source.Loader) {
	if db.kind == pg {
		return
	}

	devtest.Eventually(t, time.Minute, func() string {
		problem, err := l.QueryValue(t.Context(),
			"SELECT IF(CREATE_TIME < NOW() - INTERVAL 1 SECOND, '', 'the table is new') "+
				"FROM information_schema.TABLES WHERE TABLE_NAME = 'posts' AND TABLE_SCHEMA = '"+db.name+"'")
		must(t, err)
		return problem
	})
}
