package trace_test

import (
	"context"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestCatalogVersion_ChangesWithDDL(t *testing.T) {
	tier.Set(t, tier.Stores)

	// Other tests would change the version of a shared MySQL server, so only Postgres has steps that
	// must keep it.
	everywhere := []string{
		"ALTER TABLE r ADD extra int",
		"ALTER TABLE r RENAME COLUMN extra TO other",
		"CREATE INDEX by_name ON r (name)",
		"CREATE VIEW v AS SELECT id FROM r",
		"CREATE OR REPLACE VIEW v AS SELECT id FROM r WHERE id > 1",
	}
	onPostgres := []string{
		"ALTER TABLE r ALTER name SET NOT NULL",
		"ALTER TABLE r REPLICA IDENTITY FULL",
		"CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
		"CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 2'",
		"CREATE TYPE mood AS ENUM ('sad')",
		"ALTER TYPE mood RENAME VALUE 'sad' TO 'glad'",
		"CREATE POLICY few ON r USING (id < 5)",
		"ALTER POLICY few ON r USING (id < 6)",
		"GRANT SELECT (id) ON r TO PUBLIC",
		"DROP INDEX by_name",
		"INSERT INTO r SELECT n, 'name' FROM generate_series(10, 2000) n; ANALYZE r",
	}
	harmless := []string{
		"INSERT INTO r VALUES (1, 'one')",
		"CREATE TEMPORARY TABLE scratch (id int PRIMARY KEY, note text DEFAULT '')",
		"VACUUM r",
	}

	onEachServer(t, func(t *testing.T, db *database) {
		db.run(t, "CREATE TABLE r (id int PRIMARY KEY, name varchar(20))")
		session := db.source.NewTraceSession()
		defer session.Close(context.Background())

		last := ""
		step := func(sql string, wantsChange bool) {
			db.run(t, sql)
			version, err := session.CatalogVersion(t.Context())
			must(t, err)

			if version == "" || (version != last) != wantsChange {
				t.Errorf("%s: got the version %q after %q, want a change: %t", sql, version, last, wantsChange)
			}
			last = version
		}

		for _, sql := range everywhere {
			step(sql, true)
		}
		if db.kind != pg {
			return
		}

		for _, sql := range onPostgres {
			step(sql, true)
		}
		for _, sql := range harmless {
			step(sql, false)
		}
	})
}
