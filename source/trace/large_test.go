package trace_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// list returns the distinct keys from Finder.List, sorted.
func (db *database) list(t testing.TB, l *source.Lookup, rows [][]source.Value) (keys []string) {
	t.Helper()
	err := db.finder.List(t.Context(), db.table("r"), l, rows, time.Minute, func(key []source.Value) error {
		keys = append(keys, keyText(key))
		return nil
	})
	if err != nil {
		t.Fatalf("%s: %v", l.SQL, err)
	}
	return slicesx.SortedSet(keys)
}

// walk is list for Finder.Walk.
func (db *database) walk(t testing.TB, l *source.Lookup, rows [][]source.Value, limit int) (keys []string) {
	t.Helper()
	w := source.Walk{
		Table:    db.table("r"),
		Key:      db.traced.Key,
		Children: db.traced.Children,
		Lookup:   l,
		Rows:     rows,
		Limit:    limit,
	}
	for {
		page, next, err := db.finder.Walk(t.Context(), w)
		if err != nil {
			t.Fatalf("%s: %v", l.SQL, err)
		}

		keys = append(keys, slicesx.Map(page, keyText)...)
		w.After = next
		if next == "" {
			return slicesx.SortedSet(keys)
		}
	}
}

// newCountingDatabase returns a database whose counters only this test moves.
func newCountingDatabase(t *testing.T, kind string) *database {
	if kind == pg {
		return newDatabase(t, pg)
	}

	start, component := devstack.StartMySQL, devstack.ComponentMySQL
	if kind == mysql.MariaDB {
		start, component = devstack.StartMariaDB, devstack.ComponentMariaDB
	}
	devtest.InstallComponents(t, component)
	server, err := start(t.Context(), devstack.MySQLConfig{})
	must(t, err)
	t.Cleanup(func() { must(t, server.Close()) })

	db := &database{kind: kind}
	db.openMySQL(t, server)
	db.openFinder(t)
	return db
}

// rowsReadBy returns how many rows or index entries the server reads for the finder during do.
func (db *database) rowsReadBy(t *testing.T, do func()) int {
	t.Helper()
	before := db.countReads(t)
	do()
	return db.countReads(t) - before
}

func (db *database) countReads(t *testing.T) (total int) {
	t.Helper()
	sql := "SHOW GLOBAL STATUS LIKE 'Handler_read%'"

	if db.kind == pg {
		sql = `SELECT '', seq_tup_read FROM pg_stat_user_tables
			UNION ALL SELECT '', idx_tup_read FROM pg_stat_user_indexes`

		db.finder.Close(t.Context()) // a session reports its statistics when it ends
		devtest.Until(t, time.Minute, "the other sessions to end", func() bool {
			others, err := db.query("SELECT 1 FROM pg_stat_activity " +
				"WHERE datname = current_database() AND pid <> pg_backend_pid()")
			return err == nil && len(others) == 0
		})
		db.openFinder(t)
		db.run(t, "SELECT pg_stat_force_next_flush()")
	}

	counters, err := db.query(sql)
	must(t, err)
	for _, counter := range counters {
		n, err := strconv.Atoi(counter[1])
		must(t, err)
		total += n
	}
	return total
}

// The only indexes are those on the foreign keys. The changed row is 0.
func TestLargeLookup_ReadsEachRowOnce(t *testing.T) {
	tier.Set(t, tier.Stores)
	const (
		one    = "JOIN p ON p.id = r.x"
		either = "JOIN p ON p.id = r.x OR p.id = r.y"
		two    = "JOIN m ON m.id = r.x JOIN p ON p.id = m.p"
	)

	t.Parallel()
	for _, kind := range []string{pg, mysql.MySQL, mysql.MariaDB} {
		t.Run(kind, func(t *testing.T) {
			db := newCountingDatabase(t, kind)
			db.run(t, "CREATE TABLE p (id int PRIMARY KEY)", "CREATE TABLE m (id int PRIMARY KEY, p int)",
				"CREATE INDEX m_p ON m (p)")
			db.fill(t, "p", "n - 1", 3)
			db.fill(t, "m", "n - 1, (n - 1) % 3", 30)

			uuid := db.either("md5(n::text)::uuid", "unhex(left(sha2(n, 256), 32))")
			for _, tt := range []struct {
				name, keyType, values string
				rows                  int
				joins                 []string
			}{
				{"a third", "bigint", "n, 0, n % 3", 3 * manyDocuments, []string{one, either}},
				{"uuid", db.either("uuid", "binary(16)"), uuid + ", 0, n % 3", 3 * manyDocuments, []string{one}},
				{"text", "varchar(300)", "concat(repeat('É', 50), n), n, n % 30", 3 * manyDocuments, []string{two}},
				{
					"a thin slice",
					"int",
					"n, 0, CASE n % 10 WHEN 0 THEN 0 ELSE 1 + n % 2 + 3 * (n % 9) END",
					10 * manyDocuments,
					[]string{one, either, two},
				},
			} {
				db.run(t, "DROP TABLE IF EXISTS r",
					"CREATE TABLE r (a "+tt.keyType+", b int, x int, y int, PRIMARY KEY (a, b))")
				db.fill(t, "r", tt.values+", -n", tt.rows)
				db.run(t, "CREATE INDEX r_x ON r (x)", "CREATE INDEX r_y ON r (y)",
					db.either("ANALYZE r", "ANALYZE TABLE r"))

				for _, join := range tt.joins {
					l := db.onlyLookup(t, db.trace(t, "SELECT a, b FROM r "+join), "p")
					if problem := db.measureLargeLookup(t, l, tt.rows); problem != "" {
						t.Errorf("%s, %s: %s", tt.name, join, problem)
					}
				}
			}
		})
	}
}

const manyDocuments = 25_000

// measureLargeLookup returns "" if each method reads as few rows as it should.
func (db *database) measureLargeLookup(t *testing.T, l *source.Lookup, tableRows int) string {
	const slack = 1000 // the rows of the small tables, and of the catalog
	var err error
	var listed, walked []string

	read := db.rowsReadBy(t, func() { err = db.finder.Find(t.Context(), db.table("r"), l, numbers(0, 0), nil) })
	if !errors.Is(err, source.ErrLookupLarge) || read > source.MaxFoundKeys+slack {
		return fmt.Sprintf("got %v after %d rows, want ErrLookupLarge after %d", err, read, source.MaxFoundKeys)
	}

	read = db.rowsReadBy(t, func() { listed = db.list(t, l, numbers(0, 0)) })
	if len(listed) != manyDocuments || read > manyDocuments+slack {
		return fmt.Sprintf("got %d listed keys from %d rows, want %d of both", len(listed), read, manyDocuments)
	}

	// Postgres may scan all 30 rows of m for each key.
	read = db.rowsReadBy(t, func() { walked = db.walk(t, l, numbers(0, 0), 5000) })
	if !slices.Equal(walked, listed) || read > 35*tableRows {
		return fmt.Sprintf("got %d walked keys from %d rows, "+
			"want the listed keys, at a constant cost for each of %d rows",
			len(walked), read, tableRows)
	}
	return ""
}

func TestWalk_ResumesUnderAnyCollationAndFailsIfKeyChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		collation := db.either(`COLLATE "und-x-icu"`, "CHARACTER SET latin1 COLLATE latin1_german2_ci")
		db.run(t, "CREATE TABLE p (id int PRIMARY KEY)",
			"CREATE TABLE r (a varchar(2000) "+collation+", b int, x int, PRIMARY KEY (a, b))")
		db.fill(t, "r", "concat(repeat('x', 1500), substr('aÄb Zé''', n % 7 + 1, 1), n % 2), n, n % 3", 60)
		l := db.onlyLookup(t, db.trace(t, "SELECT a, b FROM r JOIN p ON p.id = r.x"), "p")

		want := slicesx.SortedSet(db.find(t, l, numbers(1, 1)))
		if got := db.walk(t, l, numbers(1, 1), 7); len(want) != 20 || !slices.Equal(got, want) {
			t.Errorf("got %d keys from Walk and %d from Find, want the same 20", len(got), len(want))
		}

		w := source.Walk{Table: db.table("r"), Key: db.traced.Key, Lookup: l, Rows: numbers(1, 1), Limit: 7}
		var err error
		_, w.After, err = db.finder.Walk(t.Context(), w)
		must(t, err)

		db.run(t, "ALTER TABLE r "+db.either(`ALTER a TYPE varchar(2000) COLLATE "C"`,
			"MODIFY a varchar(2000) CHARACTER SET latin1 COLLATE latin1_bin"))
		db.openFinder(t) // a connection caches the table's definition
		if _, _, err := db.finder.Walk(t.Context(), w); !errors.Is(err, source.ErrLookupFailed) {
			t.Errorf("got %v after the order has changed, want ErrLookupFailed", err)
		}
	})
}

// endlessLookup has a trillion results. The hint makes MySQL send the first at once.
func (db *database) endlessLookup(t *testing.T) *source.Lookup {
	db.run(t, "CREATE TABLE r (id int PRIMARY KEY)")
	db.fill(t, "r", "n", 1000)
	return &source.Lookup{
		Inputs:     []string{"id"},
		Types:      []string{"int"},
		KeyColumns: 1,
		SQL:        "SELECT /*+ NO_BNL() */ a.id FROM r a, r b, r c, r d",
	}
}

func TestList_EndsAtItsTimeoutOrWhenCallerFails(t *testing.T) {
	tier.Set(t, tier.Stores)
	onEachServer(t, func(t *testing.T, db *database) {
		l := db.endlessLookup(t)
		full := errors.New("the disk is full")
		list := func(timeout time.Duration, add error) error {
			return db.finder.List(t.Context(), db.table("r"), l, numbers(1, 1), timeout, func([]source.Value) error {
				return add
			})
		}

		if err := list(time.Hour, full); !errors.Is(err, full) {
			t.Errorf("got %v, want the caller's error", err)
		}

		// This is longer than the timeouts of other statements, and must not outlast the listing.
		const timeout = 16 * time.Second
		began := time.Now()
		if err := list(timeout, nil); !errors.Is(err, source.ErrLookupLarge) || time.Since(began) < timeout {
			t.Errorf("got %v after %s, want ErrLookupLarge after %s", err, time.Since(began), timeout)
		}

		setting := map[string]string{
			pg:            "current_setting('statement_timeout') = '5s'",
			mysql.MySQL:   "@@max_execution_time = 5000",
			mysql.MariaDB: "@@max_statement_time = 5",
		}[db.kind]
		got, err := db.finder.(source.Pool).QueryValue(t.Context(),
			fmt.Sprintf("SELECT CASE WHEN %s THEN 'usual' END", setting))
		if got != "usual" {
			t.Errorf("got %q and %v, want the usual timeout again", got, err)
		}
	})
}

func TestList_GivesWayToMigration(t *testing.T) {
	tier.Set(t, tier.Stores)
	onEachServer(t, func(t *testing.T, db *database) {
		l := db.endlessLookup(t)

		var migration sync.WaitGroup
		var migrated error
		migrate := sync.OnceFunc(func() {
			migration.Go(func() { _, migrated = db.query("ALTER TABLE r ADD note int") })
		})

		err := db.finder.List(t.Context(), db.table("r"), l, numbers(1, 1), time.Minute, func([]source.Value) error {
			migrate()
			return nil
		})
		migration.Wait()
		if !errors.Is(err, source.ErrLocked) || migrated != nil {
			t.Errorf("got %v, and %v from the migration, want ErrLocked and no error", err, migrated)
		}
	})
}
