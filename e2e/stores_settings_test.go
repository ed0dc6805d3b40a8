package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// hostileSettings returns the settings that would cut or change a result, or make a statement fail.
func hostileSettings(flavour string) []string {
	if flavour == "postgres" {
		return []string{
			"gin_fuzzy_search_limit = 1", "array_nulls = off", "transform_null_equals = on",
			"standard_conforming_strings = off", "backslash_quote = off", "quote_all_identifiers = on",
			"exit_on_error = on", "search_path = ''", "default_transaction_isolation = serializable",
			"default_transaction_deferrable = on", "default_transaction_read_only = on",
			"DateStyle = German", "IntervalStyle = iso_8601", "TimeZone = 'Asia/Kathmandu'", "bytea_output = escape",
			"extra_float_digits = -15", "client_encoding = LATIN1", "client_min_messages = debug1",
			"enable_seqscan = off",
		}
	}

	both := []string{
		"sql_select_limit = 1", "max_join_size = 1", "group_concat_max_len = 4", "max_sort_length = 64",
		"sql_auto_is_null = 1", "sql_buffer_result = 1", "sql_quote_show_create = 0", "sql_safe_updates = 1",
		"autocommit = 0", "completion_type = CHAIN", "time_zone = '+05:45'", "lc_messages = 'de_DE'",
		"character_set_server = latin1",
	}
	if flavour == "mysql" {
		return append(both,
			"sql_mode = 'ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH,HIGH_NOT_PRECEDENCE'",
			"transaction_isolation = 'READ-UNCOMMITTED'")
	}
	return append(both,
		"sql_mode = 'ORACLE,TRADITIONAL,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH,EMPTY_STRING_IS_NULL'",
		"tx_isolation = 'READ-UNCOMMITTED'", "max_recursive_iterations = 1")
}

// applyHostileSettings applies hostileSettings to all of kafkasync's sessions, and to none of the
// test's. The server runs init_connect only for ordinary users.
func (db *tenantDB) applyHostileSettings() {
	settings := hostileSettings(db.flavour)
	if !db.mysql {
		for _, setting := range settings {
			db.exec("", "ALTER ROLE "+db.role+" SET "+setting)
		}
		return
	}

	db.exec("", fmt.Sprintf("SET GLOBAL init_connect = %q", "SET "+strings.Join(settings, ", ")))

	// DEFAULT means the global value, so that must be hostile too. The test's queries have a LIMIT.
	db.exec("", "SET GLOBAL sql_select_limit = 1")
	if db.flavour == "mariadb" {
		db.exec("", "SET GLOBAL system_versioning_asof = '2020-01-01 00:00:00'")

		rows := db.rows
		db.rows = func(ctx context.Context, sql string) (map[int64]string, error) {
			return rows(ctx, strings.Replace(sql, "shared.currencies",
				"shared.currencies FOR SYSTEM_TIME AS OF NOW(6)", 1))
		}
	}
}

func TestStores_IgnoreHostileSettings(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	onEachFlavour(t, func(t *testing.T, flavour string) {
		q := ddlQuery{name: "hostile", fields: []string{"c", "symbol", "steps", "cut"}}
		cut := "(SELECT GROUP_CONCAT(o.c, 'and more') FROM $.kinds o WHERE o.kind = i.kind)"
		if flavour == "postgres" {
			cut = "(SELECT count(*) FROM shared.tagged " +
				"WHERE tags @> '{1}') + cardinality(array_remove('{NULL}'::text[], NULL))"
		}
		q.sql = "WITH RECURSIVE counter (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM counter WHERE n < 9) " +
			"SELECT i.id, i.tick, k.c, u.symbol, (SELECT max(n) FROM counter) AS steps, " + cut + " AS cut " +
			"FROM $.items i JOIN $.kinds k ON k.kind = i.kind JOIN shared.currencies u ON u.id = 1"

		f := newDDLFixture(t, flavour, q)
		switch flavour {
		case "postgres":
			f.db.createTable("shared", "tagged (id int PRIMARY KEY, tags int[])")
			f.db.exec("", "INSERT INTO shared.tagged SELECT generate_series(1, 3000), '{1}'; "+
				"CREATE INDEX ON shared.tagged USING gin (tags); ANALYZE shared.tagged")
		case "mariadb":
			f.db.exec("", "ALTER TABLE shared.currencies ADD SYSTEM VERSIONING")
		}

		f.db.applyHostileSettings()
		s := f.startNode()
		f.requireEqual()

		f.exec("UPDATE $.kinds SET c = 'größer'")
		f.exec("DELETE FROM $.items WHERE id = 2")
		f.catchUp(s)
		f.requireEqual()

		for _, store := range f.stores {
			s.mustRun(t, "store", "verify", store.String())
		}
		s.mustRun(t, "check")
	})
}
