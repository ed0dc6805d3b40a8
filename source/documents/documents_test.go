package documents_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

func TestLoad_ReturnsTheQueryResult(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE products (id bigint PRIMARY KEY, name text, price decimal(8, 2), data json)",
			"CREATE TABLE variants (product bigint, sku text)",
			`INSERT INTO products VALUES (1, '[1]', 9.90, '{"a": [1]}'), (2, NULL, NULL, NULL), (3, 'hidden', 0, NULL)`,
			"INSERT INTO variants VALUES (1, 'é'), (2, repeat('x', 2000))")
		checkDocuments(t, db.documents(t, "products", ""),
			"2", `{"id":2,"name":null,"price":null,"data":null}`,
			"9", "none",
			"1", `{"id":1,"name":"[1]","price":9.90,"data":{"a":[1]}}`,
			"2", `{"id":2,"name":null,"price":null,"data":null}`)

		list := db.either("json_agg", "JSON_ARRAYAGG")
		object := db.either("jsonb_build_object", "JSON_OBJECT")
		long := `"` + strings.Repeat("x", 2000) + `"`
		checkDocuments(t, db.documents(t, "products", fmt.Sprintf(`
			SELECT p.id, (SELECT %[1]s(sku) FROM variants WHERE product = p.id) AS skus, v.parts, v.words,
				concat('[', p.id, ']') AS text -- no JSON
			FROM products p
			LEFT JOIN (SELECT product, %[1]s(%[2]s('n', 1)) AS parts, %[3]s AS words FROM variants GROUP BY product) v
				ON v.product = p.id
			WHERE p.id <> 3; -- the end`, list, object, db.either("string_agg(sku, ',')", "GROUP_CONCAT(sku)"))),
			"1", `{"id":1,"skus":["é"],"parts":[{"n":1}],"words":"é","text":"[1]"}`,
			"2", `{"id":2,"skus":[`+long+`],"parts":[{"n":1}],"words":`+long+`,"text":"[2]"}`, "3", "none")

		checkDocuments(t, db.documents(t, "products", db.either(
			`SELECT id, 'NaN'::numeric AS a, 'Infinity'::float8 AS b, ARRAY['x', NULL] AS c, (id, true) AS d,
				'2026-11-21 10:50:00.12+00'::timestamptz AS e FROM products`,
			`SELECT id, NULL AS a, 1e0 / 4 AS b, id > 0 AS c, FROM_UNIXTIME(1.5e0) AS d,
				CAST('10:50' AS TIME) AS e FROM products`)),
			"1", db.either(
				`{"id":1,"a":null,"b":null,"c":["x",null],"d":{"f1":1,"f2":true},"e":"2026-11-21T10:50:00.12Z"}`,
				`{"id":1,"a":null,"b":0.25,"c":1,"d":"1970-01-01T00:00:01.5","e":"10:50:00"}`))
	})
}

// A store tells by them which fields may be credentials.
func TestLoad_GivesFieldsTheTypesOfTheirColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (name text, id int PRIMARY KEY)", "INSERT INTO t VALUES ('a', 1)")

		integers := []source.BaseType{source.TypeInt, source.TypeBigInt} // MySQL's results have only the second
		l := db.loader(t, route.Encoding{})
		for _, exact := range []bool{false, true} {
			var got []source.Field
			d := l.NewDocumentReader(source.Query{Table: db.table("t"), Exact: exact})
			must(t, d.Load(t.Context(), []string{"1"}, func(_ int, fields []source.Field, why error) error {
				got = slices.Clone(fields)
				return why
			}))

			if len(got) != 2 || got[0].Key || got[0].Type != source.TypeText || !got[1].Key || !slices.Contains(integers, got[1].Type) {
				t.Errorf("got %+v, want a text and an integer key", got)
			}
		}
	})
}

func TestLoad_FindsRowsByMessageKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t,
			"CREATE TABLE items (shop varchar(20), n bigint, code "+db.either("bytea", "varbinary(9)")+
				", v int NOT NULL UNIQUE, PRIMARY KEY (n, shop, code))",
			"INSERT INTO items VALUES "+db.either(`('a "b"'',{c}\', 7, '\x0aff', 1)`,
				`('a "b"'',{c}\\', 7, X'0aff', 1)`)+
				", ('é', 7, '', 2), ('é', 8, '', 3)")

		for _, c := range []struct {
			enc  route.Encoding
			key  []string
			want []string
		}{
			{route.Encoding{}, nil, []string{`[7,"a \"b\"',{c}\\","0aff"]`, `[7,"é",""]`, `[8,"é",""]`}},
			{
				route.Encoding{BigintAsString: true, BinaryAsBase64: true},
				nil,
				[]string{`["7","a \"b\"',{c}\\","Cv8="]`, `["7","é",""]`, `["8","é",""]`},
			},
			{route.Encoding{}, []string{"v"}, []string{"1", "2", "3"}},
		} {
			queries := []string{"", "SELECT * FROM items WHERE (n, shop, code) IN ((1, 'x', '') /*ids*/)"}
			if c.key != nil {
				queries[1] = "SELECT i.* FROM items i JOIN (SELECT v FROM items WHERE v IN (0 /*ids*/) GROUP BY v) o " +
					"ON o.v = i.v WHERE i.v IN (8, 9 /*ids*/)"
			}

			l := db.loader(t, c.enc, route.Rule{Match: db.table("items"), Key: c.key})
			for _, sql := range queries {
				d := l.NewDocumentReader(source.Query{Table: db.table("items"), SQL: sql})
				first, next, err := d.Keys(t.Context(), "", 2)
				must(t, err)
				rest, end, err := d.Keys(t.Context(), next, 2)
				if got := slices.Concat(first, rest); err != nil || end != "" || !slices.Equal(got, c.want) {
					t.Errorf("got the keys %q, then %q and %v, want %q", got, end, err, c.want)
				}
				checkDocuments(t, d,
					c.want[2], `{"shop":"é","n":8,"code":"","v":3}`,
					c.want[0], `{"shop":"a \"b\"',{c}\\","n":7,"code":"0aff","v":1}`)
			}
		}
	})
}

func TestLoad_RequiresAnExactKeyMatch(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, db.either("CREATE EXTENSION citext; CREATE TABLE users (name citext PRIMARY KEY)",
			"CREATE TABLE users (name varchar(9) CHARACTER SET latin1 PRIMARY KEY)"),
			"INSERT INTO users VALUES ('bob')")
		d := db.documents(t, "users", "")
		checkDocuments(t, d, "Bob", "none")
		checkDocuments(t, d, "Bob", "none", "bob", `{"name":"bob"}`, "bob ", "none",
			"日本", db.either("none", "refused: "))
	})
}

func TestLoad_FollowsSchemaChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY, a int)", "INSERT INTO t VALUES (1, 2)")
		all := []source.Documents{db.documents(t, "t", ""), db.documents(t, "t", "SELECT t.* FROM t")}

		for _, step := range [][2]string{
			{"UPDATE t SET a = 3", `{"id":1,"a":3}`},
			{"ALTER TABLE t ADD b json; UPDATE t SET b = '[]'", `{"id":1,"a":3,"b":[]}`},
			{"ALTER TABLE t RENAME COLUMN a TO c", `{"id":1,"c":3,"b":[]}`},
			{"ALTER TABLE t " + db.either("ALTER c TYPE", "MODIFY c") + " text", `{"id":1,"c":"3","b":[]}`},
			{"ALTER TABLE t DROP c", `{"id":1,"b":[]}`},
		} {
			db.run(t, step[0])
			for _, d := range all {
				checkDocuments(t, d, "1", step[1])
			}
		}

		if db.kind != pg {
			db.run(t, "ALTER TABLE t MODIFY id int DEFAULT 0 INVISIBLE")
			checkDocuments(t, all[0], "1", `{"b":[],"id":1}`)
		}
	})
}

func TestLoad_RejectsOnlyTheBadKeyOrRow(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2), (3), (4), (5)",
			"CREATE TABLE u (t int, n int)", "CREATE INDEX u_t ON u (t)",
			"INSERT INTO u VALUES (1, 1), (2, 1), (2, 2), (3, 0)")
		checkDocuments(t, db.documents(t, "t", "SELECT id FROM t LEFT JOIN u ON u.t = t.id"),
			"1", `{"id":1}`, "2", "refused: several rows", "x'", "none", "[1,2]", "none",
			"99999999999", db.either("refused: out of range", "none"), "4", `{"id":4}`)
		checkDocuments(t, db.documents(t, "t", "SELECT id, (SELECT 6 / n FROM u WHERE u.t = t.id) AS v FROM t"),
			"1", `{"id":1,"v":`+db.either("6}", "6.0000}"), "2", "refused: more than",
			"3", db.either("refused: division by zero", `{"id":3,"v":null}`),
			"5", `{"id":5,"v":null}`)
	})
}

func TestLoad_BlamesRowWithAnyErrorCodeOnlyIfOthersWork(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY, state varchar(5))", "INSERT INTO t VALUES (2, NULL), (3, NULL)",
			"INSERT INTO t VALUES (1, '42704')",
			db.either(
				`CREATE FUNCTION fails(state text) RETURNS int LANGUAGE plpgsql AS
					'BEGIN IF state IS NOT NULL THEN RAISE ''odd row'' USING ERRCODE = state; END IF; RETURN 1; END'`,
				`CREATE FUNCTION fails(state text) RETURNS int DETERMINISTIC BEGIN
					IF state = '42704' THEN SIGNAL SQLSTATE '42704' SET MESSAGE_TEXT = 'odd row', MYSQL_ERRNO = 3636;
					ELSEIF state IS NOT NULL THEN SIGNAL SQLSTATE 'HY000' SET MESSAGE_TEXT = 'odd row', MYSQL_ERRNO = 1114;
					END IF; RETURN 1; END`))
		d := db.documents(t, "t", "SELECT id, fails(state) AS v FROM t")

		for _, state := range []string{"42704", "53400", "0A000", "55000", "ZZ123"} {
			db.run(t, "UPDATE t SET state = CASE id WHEN 1 THEN '"+state+"' END")
			checkDocuments(t, d, "1", "refused: odd row")
			checkDocuments(t, d, "1", "refused: odd row", "2", `{"id":2,"v":1}`)

			db.run(t, "UPDATE t SET state = '"+state+"'")
			_, err := load(t.Context(), d, "1", "2")
			if err == nil || !strings.Contains(err.Error(), "odd row") || strings.Contains(err.Error(), "slot") {
				t.Errorf("%s for all rows: got %v, want the server's message, and nothing about slots", state, err)
			}
		}
	})
}

func TestLoad_RejectsOnlyTheDocumentThatTakesTooLongToQuery(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		// Each sleep is shorter than 5 s. MySQL's SLEEP wakes every 5 s, which is also the
		// statement timeout, and misses a timeout that fires while it is awake
		// (Interruptible_wait::wait).
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)",
			"CREATE TABLE pauses (t int, seconds int)", "CREATE INDEX pauses_t ON pauses (t)",
			"INSERT INTO pauses VALUES (1, 0)"+strings.Repeat(", (2, 3)", 20))
		sleep := db.either("length(pg_sleep(seconds)::text)", "SLEEP(seconds)")
		d := db.documents(t, "t", "SELECT id, (SELECT count("+sleep+") FROM pauses p WHERE p.t = t.id) AS n FROM t")
		checkDocuments(t, d, "2", "refused: takes more than 5s")
		checkDocuments(t, d, "1", `{"id":1,"n":1}`)
	})
}

func TestLoad_StopsOnCallbackError(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)")
		d := db.documents(t, "t", "")
		full := errors.New("full")
		calls := 0

		err := d.Load(t.Context(), []string{"1", "2"}, func(int, []source.Field, error) error {
			calls++
			return full
		})
		if err != full || calls != 1 { //nolint:errorlint // it must not be wrapped
			t.Errorf("got %v after %d calls, want %v after one", err, calls, full)
		}

		checkDocuments(t, d, "2", `{"id":2}`)
	})
}

func TestLoad_TimesOutOnALockedTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
		d := db.documents(t, "t", "")
		checkDocuments(t, d, "1", `{"id":1}`)

		if db.kind == pg {
			conn, err := pgx.Connect(t.Context(), db.server.URL(db.name))
			must(t, err)
			defer func() { _ = conn.Close(t.Context()) }()
			_, err = conn.Exec(t.Context(), "BEGIN; LOCK t")
			must(t, err)
		} else {
			conn, err := db.server.(*devstack.MySQL).Connect(t.Context(), db.name)
			must(t, err)
			defer conn.Close()
			_, err = conn.Execute("LOCK TABLES t WRITE")
			must(t, err)
		}

		for _, connection := range []string{"an open", "a new"} {
			if _, err := load(t.Context(), d, "1"); !errors.Is(err, source.ErrLocked) {
				t.Errorf("over %s connection: got %v, want ErrLocked", connection, err)
			}
		}
	})
}

// The load holds a and waits for b, and then for c. The application holds c and waits for a.
// Postgres aborts the session whose deadlock_timeout expires while the cycle exists.
func TestLoad_DoesNotAbortApplicationInDeadlock(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.run(t, "CREATE TABLE a (id int PRIMARY KEY)", "CREATE TABLE b (id int)", "CREATE TABLE c (id int)")
	d := db.documents(t, "a", "SELECT id FROM a LEFT JOIN b USING (id) LEFT JOIN c USING (id)")
	checkDocuments(t, d, "1", "none")

	lock := func(table string) *pgx.Conn {
		conn, err := pgx.Connect(t.Context(), db.server.URL(db.name))
		must(t, err)
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
		_, err = conn.Exec(t.Context(), "BEGIN; LOCK "+table)
		must(t, err)
		return conn
	}

	other, application := lock("b"), lock("c")
	var sessions sync.WaitGroup
	defer sessions.Wait()
	sessions.Go(func() { _, _ = load(t.Context(), d, "1") })
	sessions.Go(func() { _, _ = other.Exec(t.Context(), "SELECT pg_sleep(0.5); COMMIT") })
	if _, err := application.Exec(t.Context(), "SELECT pg_sleep(0.1); LOCK a; COMMIT"); err != nil {
		t.Errorf("got %v, want the application's statement to succeed", err)
	}
}

func TestLoad_ReportsQueryErrorWithPosition(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY, name text)", "INSERT INTO t VALUES (1, 'a')")

		l := db.loader(t, route.Encoding{})
		for _, c := range []struct{ sql, words, place string }{
			{
				"\n SELECT id,\n  'é', nam FROM t",
				db.either(`column "nam" does not exist (Perhaps you meant`, "Unknown column 'nam'"),
				"3:8",
			},
			{"SELECT id, 'é'\nFROM t WHERE AND " + strings.Repeat("id = 1 OR ", 30) + "true", "syntax", "2:14"},
			{"SELECT id FROM", "syntax", "1:15"},
			{"SELECT id FROM missing", "missing", db.either("1:16", "0:0")},
			{"SELECT name FROM t", `does not return the key column "id"`, "0:0"},
			{"SELECT id, name, id AS name FROM t", `two columns named "name"`, "0:0"},
			{"SELECT concat('t', id) AS id FROM t", "a different type", "0:0"},
			{"SELECT id FROM t WHERE id = " + db.either("$1", "?"), "parameter", "0:0"},
			{"SELECT id FROM t WHERE id = 1 /*ids*/", "inside an IN list", "1:31"},
			{"DELETE FROM t", "", "0:0"},
		} {
			var mistake *source.QueryError
			err := l.NewDocumentReader(source.Query{Table: db.table("t"), SQL: c.sql}).Load(t.Context(), nil, nil)
			if !errors.As(err, &mistake) || kafkasync.ClassOf(err) != kafkasync.Wait ||
				!strings.Contains(err.Error(), c.words) {
				t.Errorf("%s: got %v, want a mistake with %q", c.sql, err, c.words)
			} else if got := fmt.Sprintf("%d:%d", mistake.Line, mistake.Column); got != c.place {
				t.Errorf("%s: got the place %s for %v, want %s", c.sql, got, err, c.place)
			}
		}
	})
}

func TestLoad_IsReadOnly(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)", "CREATE TABLE u (id int)",
			db.either(
				"CREATE FUNCTION writes() RETURNS int LANGUAGE sql AS 'INSERT INTO u VALUES (1) RETURNING 1'",
				"CREATE FUNCTION writes() RETURNS int DETERMINISTIC BEGIN INSERT INTO u VALUES (1); RETURN 1; END"))

		_, err := load(t.Context(), db.documents(t, "t", "SELECT id, writes() AS w FROM t"), "1")
		if !errors.As(err, new(*source.QueryError)) ||
			!strings.Contains(strings.ToLower(err.Error()), "only transaction") {
			t.Errorf("got %v, want the error of a read-only transaction", err)
		}
	})
}

// createShop creates products, each with a category and three variants. It returns the query for
// their documents.
func (db database) createShop(t testing.TB, products int) string {
	t.Helper()
	db.run(t, "CREATE TABLE categories (id int PRIMARY KEY, name text)",
		"CREATE TABLE products (id bigint PRIMARY KEY, name text, price decimal(8, 2), category int)",
		"CREATE TABLE variants (product bigint, sku varchar(20), PRIMARY KEY (product, sku))",
		"INSERT INTO categories VALUES (1, 'tea')",
		"INSERT INTO products VALUES (0, 'a product with a name', 9.90, 1)")

	for n := 1; n < products; n *= 2 {
		db.run(t, fmt.Sprintf("INSERT INTO products SELECT id + %[1]d, name, price, category "+
			"FROM products WHERE id + %[1]d < %d", n, products))
	}
	db.run(t, "INSERT INTO variants SELECT id, concat(id, s) "+
		"FROM products, (SELECT 'S' AS s UNION SELECT 'M' UNION SELECT 'L') sizes",
		"ANALYZE "+db.either("", "TABLE ")+"products, variants, categories")

	return "SELECT p.id, p.name, p.price, c.name AS category, (SELECT " +
		db.either("json_agg", "JSON_ARRAYAGG") +
		"(v.sku) FROM variants v WHERE v.product = p.id) AS skus " +
		"FROM products p LEFT JOIN categories c ON c.id = p.category"
}

// The subquery fails for all rows but one, which reveals whether the server has read others.
func TestLoad_ReadsOnlyTheRequestedRows(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.createShop(t, 1024)
		db.run(t, "CREATE TABLE pairs (shop varchar(9) "+db.either("", "CHARACTER SET latin1")+
			", n bigint, PRIMARY KEY (shop, n))",
			"INSERT INTO pairs SELECT 'é', id FROM products")

		only := func(column string) string {
			return "(SELECT sku FROM variants v WHERE v.product = " + column + " AND (v.product <> 7 OR sku = '7S'))"
		}

		checkDocuments(t, db.documents(t, "products", "SELECT id, "+only("id")+" AS sku FROM products"),
			"7", `{"id":7,"sku":"7S"}`, "5000", "none")
		checkDocuments(t, db.documents(t, "pairs", "SELECT shop, n, "+only("n")+" AS sku FROM pairs"),
			`["é",7]`, `{"shop":"é","n":7,"sku":"7S"}`, `["a",8]`, "none")
		limited := "SELECT * FROM (SELECT id, " + only("id") +
			" AS sku FROM products WHERE id IN (1 /*ids*/) LIMIT 5000) p"
		checkDocuments(t, db.documents(t, "products", limited), "7", `{"id":7,"sku":"7S"}`)
	})
}

// The keys have one, some or no columns in common, for each of which MySQL gets another condition.
func TestLoad_ReadsOnlyTheRowsOfManyCompositeKeys(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		const products, asked = 8192, 1000
		db.createShop(t, products)

		for i, key := range []string{"1, 2, id", "1, floor(id / 9), id % 9", "id, id % 2, 3", "id, id + 1, id + 2"} {
			table := "t" + strconv.Itoa(i)
			db.run(t, "CREATE TABLE "+table+" (a int, b int, c int, n bigint, PRIMARY KEY (a, b, c))",
				"INSERT INTO "+table+" SELECT "+key+", id FROM products", "ANALYZE "+db.either("", "TABLE ")+table)

			for _, sql := range []string{
				"SELECT * FROM " + table,
				"SELECT a, b, c, max(n) AS n FROM " + table + " GROUP BY a, b, c",
			} {
				l := db.loader(t, route.Encoding{})
				d := l.NewDocumentReader(source.Query{Table: db.table(table), SQL: sql})
				page, _, err := d.Keys(t.Context(), "", products)
				must(t, err)

				var keys []string
				for n := range asked {
					keys = append(keys, page[n*8])
				}

				before := db.handlerCalls(t, l, "Handler_read%")
				found, err := load(t.Context(), d, keys...)
				read := db.handlerCalls(t, l, "Handler_read%") - before
				if err != nil || slices.Contains(found, "none") || read > 4*asked {
					t.Errorf("%s, with the keys %s: got %d rows read and %v, want all documents from at most %d rows",
						sql, key, read, err, 4*asked)
				}
			}
		}
	})
}

// handlerCalls sums the matching counters of a loader's only connection. It is 0 on Postgres.
func (db database) handlerCalls(t *testing.T, l source.Loader, pattern string) int {
	t.Helper()
	if db.kind == pg {
		return 0
	}

	schema := map[string]string{mysql.MySQL: "performance_schema", mysql.MariaDB: "information_schema"}[db.kind]
	text, err := l.QueryValue(t.Context(),
		"SELECT CAST(sum(variable_value) AS CHAR) FROM "+schema+".session_status "+
			"WHERE variable_name LIKE '"+pattern+"'")
	must(t, err)

	read, err := strconv.Atoi(text)
	must(t, err)
	return read
}

// The document has an array as JSON, and the key has it as text.
func TestLoad_FindsRowByArrayKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.run(t, "CREATE TABLE t (name text, path int[] PRIMARY KEY)", "INSERT INTO t VALUES ('a', '{1,2}')")
	checkDocuments(t, db.documents(t, "t", ""), "{1,2}", `{"name":"a","path":[1,2]}`, "{1, 2}", "none")
}

func BenchmarkLoad(b *testing.B) {
	tier.Set(b, tier.Integration)
	const products = 32000
	for _, kind := range []string{pg, mysql.MySQL, mysql.MariaDB} {
		b.Run(kind, func(b *testing.B) {
			db := newDatabase(b, kind)
			d := db.documents(b, "products", db.createShop(b, products))
			keys := make([]string, products)
			for i := range keys {
				keys[i] = strconv.Itoa(i)
			}

			for _, n := range []int{1, 1000} {
				b.Run(strconv.Itoa(n), func(b *testing.B) {
					b.ReportAllocs()
					var text []byte
					encode := func(_ int, fields []source.Field, rejected error) (err error) {
						text, err = route.AppendDocument(text[:0], fields, route.Encoding{}, nil)
						return errors.Join(rejected, err)
					}

					for from := 0; b.Loop(); from = (from + n) % products {
						must(b, d.Load(b.Context(), keys[from:from+n], encode))
					}
				})
			}
		})
	}
}
