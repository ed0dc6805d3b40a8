package mysql_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// openReader opens a reader of the tables that are named without their database.
func (db *database) openReader(t *testing.T, wanted columns) source.Reader {
	t.Helper()
	r, err := db.newSource(t, db.selector(wanted)).Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return r
}

// readRows reads a table to its end, in pages of two rows.
func (db *database) readRows(t *testing.T, r source.Reader, page source.Page) (lines []string) {
	t.Helper()
	page.Table = db.prefix() + page.Table
	page.Limit = 2

	for {
		var b source.Batch
		progress, err := r.Next(t.Context(), page, &b)
		if err != nil {
			t.Fatalf("Next after %q: %v", page.After, err)
		}

		for i := range b.Changes {
			lines = append(lines, strings.TrimPrefix(formatChange(&b.Changes[i]), db.prefix()))
		}
		page.After = progress.Last
		if progress.Read < page.Limit {
			return lines
		}
	}
}

func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got\n\t%s\nwant\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

func TestReader_KeepsTablesApartThatItHasPlannedTogether(t *testing.T) {
	tier.Set(t, tier.Integration)

	for name, m := range map[string]*devstack.MySQL{"mysql": devtest.MySQL(t), "mariadb": devtest.MariaDB(t)} {
		t.Run(name, func(t *testing.T) {
			db := newDatabase(t, m, "CREATE TABLE t (a int PRIMARY KEY)", "INSERT INTO t VALUES (1)",
				"CREATE TABLE T (b int, c int, PRIMARY KEY (c, b))", "INSERT INTO T VALUES (2, 4), (3, 1)")
			wanted := columns{"t": {"a"}, "T": {"b", "c"}}

			together := db.openReader(t, wanted)
			together.PlanTables(t.Context(), []string{db.prefix() + "t", db.prefix() + "T", db.prefix() + "gone"})

			for table := range wanted {
				page := source.Page{Table: table}
				wantLines(t, db.readRows(t, together, page), db.readRows(t, db.openReader(t, wanted), page)...)
			}
		})
	}
}

// MySQL can give a table a primary key that neither SELECT * nor, with this setting, the catalog
// shows.
func TestReader_ReadsInvisiblePrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MySQL(t),
		"SET sql_generate_invisible_primary_key = ON",
		"CREATE TABLE t (n int)",
		"INSERT INTO t VALUES (7), (8)")

	const hides = "SET GLOBAL show_gipk_in_create_table_and_information_schema = "
	db.run(t, hides+"OFF")
	t.Cleanup(func() { db.run(t, hides+"ON") })

	wantLines(t, db.readRows(t, db.openReader(t, columns{"t": nil}), source.Page{Table: "t"}),
		"t r my_row_id=1", "t r my_row_id=2")
}

func TestReader_FiltersByCondition(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, name varchar(20)); INSERT INTO t VALUES (1, 'a'), (2, 'b)'), (3, NULL), (4, 'a'), (5, 'c')")
		r := db.openReader(t, columns{"t": nil})
		for where, want := range map[string][]string{
			"name = 'a'":                               {"t r id=1", "t r id=4"},
			"id > 1 AND name <> ''":                    {"t r id=2", "t r id=4", "t r id=5"},
			"name = 'a' OR name = 'b)'":                {"t r id=1", "t r id=2", "t r id=4"},
			"id = 3 -- the third":                      {"t r id=3"},
			"(SELECT COUNT(*) FROM t AS all_rows) = 4": nil,
		} {
			sql := strings.ReplaceAll(where, "FROM t ", "FROM "+db.name+".t ")
			if got := db.readRows(t, r, source.Page{Table: "t", Where: sql}); !slices.Equal(got, want) {
				t.Errorf("%s: got %q, want %q", where, got, want)
			}
			if got := db.readRows(t, r, source.Page{Table: "t", Where: sql, Indexed: true}); !slices.Equal(got, want) {
				t.Errorf("%s, by an index: got %q, want %q", where, got, want)
			}
		}

		for where, want := range map[string]string{
			"caption = 'a'":      `Unknown column 'caption'`,
			"id = 1 AND":         "You have an error in your SQL syntax",
			"id = 1) OR (id = 2": "the condition has an unmatched closing parenthesis",
			"id = 1 /*":          "You have an error in your SQL syntax",
			"id = (SELECT id FROM " + db.name + ".t)": "Subquery returns more than 1 row",
		} {
			_, err := r.Next(t.Context(), source.Page{Table: db.prefix() + "t", Where: where, Limit: 1}, new(source.Batch))
			if kafkasync.ClassOf(err) != kafkasync.Stop ||
				!strings.Contains(err.Error(), fmt.Sprintf("the condition %q cannot be used", where)) ||
				!strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %s", where, err, want)
			}
		}

		found, err := r.Next(t.Context(),
			source.Page{Table: db.prefix() + "t", Where: "name = 'a'", Indexed: true, Limit: 1}, new(source.Batch))
		if err != nil {
			t.Fatal(err)
		}

		// Without the index.
		wantLines(t, db.readRows(t, r, source.Page{Table: "t", Where: "name = 'a'", After: found.Last}), "t r id=4")

		// The reader can be used again after an error.
		wantLines(t, db.readRows(t, r, source.Page{Table: "t", Where: "id = 5"}), "t r id=5")
	})
}

func TestReader_UserSuppliedWhereClauseUsesServerTimeZone(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, map[string]string{"default_time_zone": "-05:30"}, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "SET sql_mode = ''", "CREATE TABLE orders (id int PRIMARY KEY, made datetime)",
			"INSERT INTO orders VALUES (1, NOW()), (2, NOW() - INTERVAL 3 HOUR), (3, NOW())",
			"CREATE TABLE ticks (at timestamp(3) NOT NULL DEFAULT 0 PRIMARY KEY)",
			"INSERT INTO ticks VALUES (0), ('2026-01-01 19:00:00'), ('2026-01-01 20:00:00.5'), ('2026-01-01 21:00:00'), ('2026-01-01 22:00:00')")
		r := db.openReader(t, columns{"orders": nil, "ticks": nil})

		wantLines(t, db.readRows(t, r, source.Page{Table: "orders", Where: "made > NOW() - INTERVAL 1 HOUR", Local: true}),
			"orders r id=1", "orders r id=3")
		wantLines(t, db.readRows(t, r, source.Page{Table: "ticks", Where: "at < '2026-01-01 21:30:00'", Local: true}),
			"ticks r at=0000-00-00 00:00:00.000",
			"ticks r at=2026-01-02T00:30:00Z",
			"ticks r at=2026-01-02T01:30:00.5Z",
			"ticks r at=2026-01-02T02:30:00Z")

		end, _, err := r.WhereUpToCurrentLastRow(t.Context(), db.prefix()+"ticks")
		if got := db.readRows(t, r, source.Page{Table: "ticks", Where: end}); err != nil || len(got) != 5 {
			t.Errorf("got %q (%v) up to the end of the table, want all 5 rows", got, err)
		}

		// A touch writes the values of the binlog into its condition.
		wantLines(t, db.readRows(t, r, source.Page{Table: "ticks", Where: "at = '2026-01-02 03:30:00'"}),
			"ticks r at=2026-01-02T03:30:00Z")
	})
}

func TestReader_LimitsPageSize(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, doc longtext); INSERT INTO t SELECT 1, REPEAT('x', 3000000); INSERT INTO t SELECT id + 1, doc FROM t; INSERT INTO t SELECT id + 2, doc FROM t")
		r := db.openReader(t, columns{"t": {"id", "doc"}})
		page := source.Page{Table: db.prefix() + "t", Limit: 9}
		b := new(source.Batch)

		for _, want := range []source.Progress{{Read: 2, More: true}, {Read: 2}} {
			got, err := r.Next(t.Context(), page, b)
			if err != nil || got.Read != want.Read || got.More != want.More || len(b.Changes) != want.Read {
				t.Errorf("got %d rows of 3 MB, %+v and %v, want %+v", len(b.Changes), got, err, want)
			}
			page.After = got.Last
		}
	})
}

func TestDescribe_ReportsPrimaryKeyAndTextFormatOfColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, `CREATE TABLE t (id BIGINT UNSIGNED, small SMALLINT,
			folded VARCHAR(9) COLLATE utf8mb4_general_ci, exact CHAR(9) CHARACTER SET ascii COLLATE ascii_bin,
			padded VARCHAR(9) COLLATE utf8mb4_bin, price DECIMAL(10,2), raw BINARY(4), PRIMARY KEY (small, id))`)

		name := db.prefix() + "t"
		described, err := db.newSource(t, db.selector(columns{"t": nil})).Describe(t.Context(),
			[]string{name, db.prefix() + "none"})
		if err != nil || len(described) != 1 {
			t.Fatalf("got %v, %v, want one table", described, err)
		}

		if got := strings.Join(described[name].PrimaryKey, " "); got != "small id" {
			t.Errorf("got the key %s, want small id", got)
		}

		for column, want := range map[string]source.TextFormat{
			"id": source.FormBigInt, "small": source.FormInt, "folded": source.FormUnknown,
			"exact": "char", "padded": source.FormUnknown, "price": "decimal 2", "raw": "binary(4)",
		} {
			if got := described[name].Forms[column]; got != want {
				t.Errorf("%s: got %q, want %q", column, got, want)
			}
		}
	})
}

func TestReader_PaginatesByUniqueIndexIfTableHasNoPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE unkeyed (n int, code varchar(9) NOT NULL, kind int NOT NULL, note text, UNIQUE KEY (n), UNIQUE KEY (kind, code)); INSERT INTO unkeyed VALUES (1, 'b', 1, 'x'), (NULL, 'a', 1, 'y'), (2, 'a', 0, 'z')",
			"CREATE TABLE beginnings (t varchar(200), PRIMARY KEY (t(5))); INSERT INTO beginnings VALUES ('a')",
			"CREATE TABLE none (id int NOT NULL, KEY (id)); INSERT INTO none VALUES (1), (1)",
			"CREATE VIEW seen AS SELECT * FROM unkeyed")
		r := db.openReader(t, columns{
			"unkeyed": {"code", "kind"}, "beginnings": nil, "none": {"id"}, "seen": {"n"}, "gone": nil,
		})

		wantLines(t, db.readRows(t, r, source.Page{Table: "unkeyed"}),
			`unkeyed r code=a kind=0`, `unkeyed r code=a kind=1`, `unkeyed r code=b kind=1`)

		for table, want := range map[string]string{
			"beginnings": "cannot be read in key order: the table has no primary key or unique index on NOT NULL columns (prefix indexes do not count); to fix: ALTER TABLE `" + db.name + "`.`beginnings` ADD UNIQUE INDEX (`t`)",
			"none":       "cannot be read in key order",
			"seen":       "there is no table " + db.name + ".seen",
			"gone":       "there is no table " + db.name + ".gone",
		} {
			_, err := r.Next(t.Context(), source.Page{Table: db.prefix() + table, Limit: 1}, new(source.Batch))
			if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %s", table, err, want)
			}
		}
	})
}

// A user who may read the binlog may lack the privilege to read rows.
func TestReader_ReportsMissingGrant(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, secret text); INSERT INTO t VALUES (1, 'x')")

		user := "u" + db.name[:min(len(db.name), 20)] // MySQL takes at most 32 characters
		account := "'" + user + "'@'127.%'"
		db.run(t, fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE ON *.* TO %[1]s; GRANT INSERT ON %[2]s.t TO %[1]s", account, db.name))
		t.Cleanup(func() { db.run(t, "DROP USER "+account) })

		cfg := db.config()
		cfg.URL = strings.Replace(cfg.URL, "root", user, 1)
		cfg.Password = "p"

		read := func() ([]string, error) {
			r, err := newSource(t, cfg, db.selector(columns{"t": nil})).Read(t.Context())
			if err != nil {
				return nil, err
			}
			defer func() { _ = r.Close() }()
			if _, err := r.Next(t.Context(), source.Page{Table: db.prefix() + "t", Limit: 1}, new(source.Batch)); err != nil {
				return nil, err
			}
			return db.readRows(t, r, source.Page{Table: "t"}), nil
		}

		_, err := read()
		var fault *kafkasync.Fault
		if !errors.As(err, &fault) || fault.Class != kafkasync.Wait ||
			!strings.HasPrefix(fault.Fix, "GRANT SELECT ON `"+db.name+"`.`t` TO "+account) {
			t.Fatalf("got %v, want a fault whose fix is a GRANT", err)
		}

		// The key is enough: nothing else is selected.
		db.run(t, fmt.Sprintf("GRANT SELECT (id) ON %s.t TO %s", db.name, account))
		got, err := read()
		if err != nil {
			t.Fatal(err)
		}
		wantLines(t, got, "t r id=1")
	})
}

func TestReader_SchemaFingerprintChangesAfterAlter(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, code char(5) NOT NULL, note text); INSERT INTO t VALUES (1, 'c', ''), (2, 'b', ''), (3, 'a', '')")
		r := db.openReader(t, columns{"t": nil})
		page := source.Page{Table: db.prefix() + "t", Limit: 2}

		next := func() source.Progress {
			t.Helper()
			progress, err := r.Next(t.Context(), page, new(source.Batch))
			if err != nil {
				t.Fatal(err)
			}
			progress.Took = 0
			return progress
		}

		first := next()
		db.run(t, "ALTER TABLE t MODIFY note varchar(300)")
		if again := next(); again != first {
			t.Errorf("got %+v after an unselected column was altered, want %+v", again, first)
		}

		db.run(t, "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (code), DROP id")
		// page.After holds the former key.
		page.After = first.Last
		if other := next(); other.Shape == first.Shape {
			t.Error("got the same shape after the key changed, want another")
		}

		wantLines(t, db.readRows(t, r, source.Page{Table: "t", After: first.Last}), `t r code=a`, `t r code=b`, `t r code=c`)
	})
}

func TestReader_TimesOutOnLockedTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE other (id int PRIMARY KEY); INSERT INTO other VALUES (1)")
		r := db.openReader(t, columns{"t": nil, "other": nil})

		conn, err := server.Connect(t.Context(), db.name)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		if _, err := conn.Execute("LOCK TABLES t WRITE"); err != nil {
			t.Fatal(err)
		}

		_, err = r.Next(t.Context(), source.Page{Table: db.prefix() + "t", Limit: 1}, new(source.Batch))
		if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "t is locked") {
			t.Errorf("got %v, want a fault of class wait that names the lock", err)
		}

		wantLines(t, db.readRows(t, r, source.Page{Table: "other"}), "other r id=1")
	})
}

// By default the binlog has no column names. The catalog shows them only to users who may read the
// table.
func TestCapture_ResumesSkippedTableAfterSelectIsGranted(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for flavour, without := range map[string]string{"MySQL": "MINIMAL", "MariaDB": "NO_LOG"} {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()
			db := newDatabase(t, startServer(t, flavour, map[string]string{"binlog_row_metadata": without}),
				"CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE u (id int PRIMARY KEY)")
			db.run(t,
				"CREATE USER reader IDENTIFIED BY 'p'",
				"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader",
				"GRANT SELECT ON "+db.name+".u TO reader")
			if flavour == "MariaDB" {
				db.run(t, "GRANT BINLOG MONITOR ON *.* TO reader")
			}

			cfg := db.config()
			cfg.URL = strings.Replace(cfg.URL, "root", "reader", 1)
			cfg.Password = "p"
			s := newSource(t, cfg, db.selector(columns{"t": nil, "u": nil}))
			memory := sourcetest.NewState()
			head, err := s.PrepareFirstStart(t.Context(), memory)
			if err != nil {
				t.Fatal(err)
			}
			p := db.openStream(t, s, head, memory)

			db.run(t, "INSERT INTO t VALUES (1)", "INSERT INTO u VALUES (1)")
			p.wantLines(t, "u c id=1")
			if s.CaptureProblems()[db.prefix()+"t"] == nil {
				t.Fatal("got no problem for a table that the user cannot see, want it omitted")
			}

			db.run(t, "GRANT SELECT ON "+db.name+".t TO reader")
			for id := 2; s.CaptureProblems()[db.prefix()+"t"] != nil; id++ {
				db.run(t, fmt.Sprintf("INSERT INTO u VALUES (%d)", id))
				p.readLines(t, len(p.lines)+1)
			}

			db.run(t, "INSERT INTO t VALUES (2)")
			for !slices.Contains(p.lines, "t c id=2") {
				p.readLines(t, len(p.lines)+1)
			}
		})
	}
}
