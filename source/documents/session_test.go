package documents_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

func TestLoad_DoesNotTruncateNestedStringAggregates(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
		for charset := range strings.FieldsSeq(db.either("utf8", "utf8mb4 utf8mb3 latin1")) {
			db.run(t, fmt.Sprintf("CREATE TABLE %s_tags (t int, name varchar(50) %s)",
				charset, db.either("", "CHARACTER SET "+charset)),
				"INSERT INTO "+charset+"_tags VALUES (1, 'red'), (1, 'big')")
			checkDocuments(t, db.documents(t, "t", fmt.Sprintf(`
				SELECT t.id, (SELECT %[1]s FROM %[2]s_tags s WHERE s.t = t.id) AS a,
					COALESCE(%[1]s, '') AS b, CONCAT('[', %[1]s, ']') AS c,
					UPPER(CONCAT('[', COALESCE((SELECT %[1]s FROM %[2]s_tags s WHERE s.t = t.id), ''), ']')) AS d
				FROM t JOIN %[2]s_tags g ON g.t = t.id GROUP BY t.id`,
				db.either("string_agg(name, ',' ORDER BY name)", "GROUP_CONCAT(name ORDER BY name)"), charset)),
				"1", `{"id":1,"a":"big,red","b":"big,red","c":"[big,red]","d":"[BIG,RED]"}`)
		}
	})
}

func TestResultColumns_ReturnsNamesAndTypes(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id bigint PRIMARY KEY, price decimal(8, 2), whole decimal(30, 0), "+
			"weight double precision, code varchar(9), "+
			"day date, data json, seen "+db.either("timestamptz", "timestamp NULL")+")")
		want := []source.ResultColumn{
			{Name: "id", Type: source.TypeBigInt, Key: true},
			{Name: "price", Type: source.TypeDecimal},
			{Name: "whole"},
			{Name: "weight", Type: source.TypeFloat},
			{Name: "code", Type: source.TypeText},
			{Name: "day", Type: source.TypeDate},
			{Name: "data"},
			{Name: "seen", Type: source.TypeTimestamp},
			{Name: "mean", Type: source.TypeDecimal},
		}

		sql := "SELECT t.*, (SELECT avg(id) FROM t) AS mean"
		if db.kind == pg {
			sql += ", ARRAY[price] AS prices, ARRAY[code] AS codes, " +
				"ARRAY[t] AS nested, ARRAY[weight::real] AS embedding"
			want = append(want,
				source.ResultColumn{Name: "prices", Type: source.TypeDecimal},
				source.ResultColumn{Name: "codes", Type: source.TypeText},
				source.ResultColumn{Name: "nested"}, source.ResultColumn{Name: "embedding"})
		}

		query := source.Query{Table: db.table("t"), SQL: sql + " FROM t"}
		got, err := db.loader(t, route.Encoding{}).ResultColumns(t.Context(), query)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %v and %v, want %v", got, err, want)
		}
	})
}

// effects returns the settings that change the documents of table t, each with its effect.
func effects(t *testing.T, db database, l source.Loader, sql string) string {
	t.Helper()
	all, err := l.DiffSessionFromDefaults(t.Context(), source.Query{Table: db.table("t"), SQL: sql}, []string{"1"})
	must(t, err)
	var found []string
	for _, d := range all {
		if d.Effect != "" {
			found = append(found, strings.ToLower(strings.ReplaceAll(d.Setting, "_", ""))+": "+d.Effect)
		}
	}
	return strings.Join(found, "; ")
}

func TestLoader_ReportsSessionSettingsThatAffectResults(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, kind := range []string{pg, mysql.MySQL, mysql.MariaDB} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var db database
			if kind == pg {
				db = newDatabase(t, pg)
				for _, setting := range []string{
					"TimeZone = 'UTC-1'",
					"DateStyle = German",
					"bytea_output = escape",
					"extra_float_digits = 0",
				} {
					db.run(t, "ALTER DATABASE "+db.name+" SET "+setting)
				}
			} else { // these defaults belong to the whole server
				install, start := devtest.MySQL, devstack.StartMySQL
				if kind == mysql.MariaDB {
					install, start = devtest.MariaDB, devstack.StartMariaDB
				}
				install(t)
				own, err := start(t.Context(), devstack.MySQLConfig{})
				must(t, err)
				t.Cleanup(func() { _ = own.Close() })
				db = database{kind, own, "shop"}
				must(t, own.CreateDatabase(t.Context(), db.name))
				db.run(t, "SET GLOBAL time_zone = '+01:00', sql_mode = 'NO_BACKSLASH_ESCAPES,NO_UNSIGNED_SUBTRACTION'")
			}

			db.run(t, "CREATE TABLE t (id int PRIMARY KEY, seen "+db.either("timestamptz", "timestamp NULL")+
				", day date, n double precision)",
				"INSERT INTO t VALUES (1, '2026-03-02 12:00:00', '2026-03-02', 0.30000000000000004)",
				"CREATE VIEW days AS SELECT id, CAST(seen AS date) AS d FROM t")

			const changesD = `the setting changes the field "d" of the document 1`
			cases := map[string]string{
				"":                   "",
				"SELECT * FROM days": "timezone: " + changesD,
				"SELECT id FROM t WHERE seen >= '2026-03-02 11:30:00'": "timezone: " +
					"the setting changes whether the query returns the row 1",
			}
			if kind == pg {
				cases["SELECT id, date_trunc('day', seen) AS d FROM t"] = "timezone: " + changesD
				cases["SELECT id, (seen AT TIME ZONE 'UTC-1')::date AS d, '\\x00'::bytea AS b FROM t"] = ""
				cases["SELECT id, day::text FROM t"] = `datestyle: the setting changes the field "day" of the document 1`
			} else {
				cases["SELECT id, DATE(CONVERT_TZ(seen, @@session.time_zone, '+01:00')) AS d FROM t"] = ""
				cases["SELECT id, CAST(id AS UNSIGNED) - 2 AS d FROM t"] = ""
				cases[`SELECT id, 'a\\b' AS d FROM t`] = "sqlmode: " + changesD
			}

			l := db.loader(t, route.Encoding{})
			if zone, err := l.DefaultTimeZone(t.Context()); zone != db.either("UTC-1", "+01:00") {
				t.Errorf("got the default time zone %q and %v, want that of the database", zone, err)
			}

			for sql, want := range cases {
				if got := effects(t, db, l, sql); got != want {
					t.Errorf("%s: got %q, want %q", sql, got, want)
				}
			}

			query := source.Query{Table: db.table("t"), SQL: "SELECT id, seen, day FROM t"}
			checkDocuments(t, l.NewDocumentReader(query),
				"1", `{"id":1,"seen":"2026-03-02T11:00:00Z","day":"2026-03-02"}`)
		})
	}
}

func TestLoad_AcceptsQueryWithSelectModifierSuchAsSQLNoCache(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
		options := db.either("ALL", "SQL_NO_CACHE SQL_CALC_FOUND_ROWS SQL_BUFFER_RESULT HIGH_PRIORITY")
		for option := range strings.FieldsSeq(options) {
			checkDocuments(t, db.documents(t, "t", "SELECT "+option+" id FROM t"), "1", `{"id":1}`)
		}
	})
}

func TestLoad_StringAggregateOfOnlyNullsIsNull(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE people (id int PRIMARY KEY, nick varchar(9))",
			"INSERT INTO people VALUES (1, 'x'), (2, NULL), (3, 'y')",
			"CREATE TABLE games (id int PRIMARY KEY, home int, away int)",
			"INSERT INTO games VALUES (1, 1, 3), (2, 2, NULL)",
			"CREATE TABLE rounds (cup int, id int, home int, away int, PRIMARY KEY (cup, id))",
			"INSERT INTO rounds SELECT 7, games.* FROM games")
		nicks := "(SELECT " + db.either("string_agg(nick, ',' ORDER BY id)", "GROUP_CONCAT(nick ORDER BY id)") +
			" FROM people p WHERE p.id = g.home OR p.id = g.away) AS nicks"

		for _, filter := range []string{"", " WHERE id IN (1 /*ids*/)"} {
			checkDocuments(t, db.documents(t, "games", "SELECT id, "+nicks+" FROM games g"+filter),
				"2", `{"id":2,"nicks":null}`)
		}
		checkDocuments(t, db.documents(t, "rounds", "SELECT cup, id, "+nicks+" FROM rounds g"),
			"[7,2]", `{"cup":7,"id":2,"nicks":null}`)
	})
}
