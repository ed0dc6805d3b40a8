package mysql_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/mysql"
)

func TestStream_ReadsCompressedMySQLTransactions(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for _, gtids := range []string{"ON", "OFF"} {
		t.Run("gtid_mode="+gtids, func(t *testing.T) {
			server := devtest.MySQL(t)
			if gtids == "OFF" {
				server = startServer(t, "MySQL", map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"})
			}
			db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, body longtext)")
			p := db.startStream(t, columns{"t": nil})

			db.run(t,
				"SET binlog_transaction_compression = ON",
				"BEGIN",
				"INSERT INTO t VALUES (1, REPEAT('x', 100000)), (2, 'y')",
				"UPDATE t SET id = 3 WHERE id = 1",
				"COMMIT",
				"INSERT INTO t VALUES (4, '')")
			p.wantMoreLines(t, "t c id=1", "t c id=2", "t u id=3 <- id=1", "t c id=4")

			again := db.resumeStream(t, columns{"t": nil}, p.pos, p.memory)
			db.run(t, "DELETE FROM t WHERE id = 4")
			again.wantLines(t, "t d <- id=4")
		})
	}
}

func TestStream_ReadsCompressedMariaDBEvents(t *testing.T) {
	tier.Set(t, tier.MySQL)
	server := startServer(t, "MariaDB", map[string]string{"log_bin_compress": "ON", "log_bin_compress_min_len": "10"})
	db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, body longtext)")
	p := db.startStream(t, columns{"t": nil})

	db.run(t,
		"INSERT INTO t VALUES (1, REPEAT('x', 100000)), (2, 'y')",
		"UPDATE t SET id = 3 WHERE id = 1",
		"DELETE FROM t WHERE id = 2",
		"TRUNCATE TABLE t /* "+strings.Repeat("a statement that is long enough to be compressed ", 20)+"*/")
	p.wantLines(t, "t c id=1", "t c id=2", "t u id=3 <- id=1", "t d <- id=2", "t t")
}

// If the binlog lacks the names of columns, they come from the stored definition, or else from the
// server's catalog, which describes the present.
func TestStream_ReadsColumnNamesFromCatalogIfBinlogLacksThem(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for flavour, without := range map[string]string{"MySQL": "MINIMAL", "MariaDB": "NO_LOG"} {
		t.Run(flavour, func(t *testing.T) {
			server := startServer(t, flavour, map[string]string{"binlog_row_metadata": without})
			db := newDatabase(t, server,
				"CREATE TABLE t (n bigint unsigned, kind enum('a', 'it''s'), id int, code char(5) CHARACTER SET latin1, PRIMARY KEY (id, n))",
				"CREATE TABLE times (id int PRIMARY KEY, a datetime(3), b time(2), c timestamp(6) NULL, d datetime, e time(6))")
			wanted := columns{"t": {"id", "n", "kind", "code"}, "times": {"id", "a", "b", "c", "d", "e"}}
			p := db.startStream(t, wanted)

			db.run(t, "INSERT INTO times VALUES (1, '2026-11-30 10:00:00.125', '-00:00:00.25', '2026-11-30 10:00:00.000001', '2026-11-30 10:00:00', '100:00:00.5')")
			p.wantLines(t,
				"times c id=1 a=2026-11-30T10:00:00.125 b=-00:00:00.25 c=2026-11-30T10:00:00.000001Z d=2026-11-30T10:00:00 e=100:00:00.5")

			db.run(t, "INSERT INTO t VALUES (18446744073709551615, 'it''s', -1, 'ä')")
			p.wantMoreLines(t, "t c id=-1 n=18446744073709551615 kind=it's code=ä")
			before := p.pos

			// Rows that are read immediately are decoded with the definition that they were written
			// with.
			db.run(t, "ALTER TABLE t ADD COLUMN more int FIRST", "INSERT INTO t VALUES (0, 1, 'a', 1, '')")
			p.wantMoreLines(t, "t c id=1 n=1 kind=a code=")

			for i, change := range []string{
				"ALTER TABLE t MODIFY id bigint", "ALTER TABLE t ADD COLUMN later int", "DROP TABLE t",
			} {
				db.run(t, fmt.Sprintf("INSERT INTO t (n, kind, id, code) VALUES (%d, 'a', 5, '')", 10+i))
				p.readLines(t, len(p.lines)+1)
				db.run(t, change)
			}

			// After a crash, the history of the definitions describes the table that is gone.
			s := db.newSource(t, db.selector(wanted))
			p = db.openStream(t, s, before, p.memory)
			p.wantLines(t,
				"t c id=1 n=1 kind=a code=",
				"t c id=5 n=10 kind=a code=", "t c id=5 n=11 kind=a code=", "t c id=5 n=12 kind=a code=")
			p.close(t)

			// Without stored definitions, its rows are skipped.
			p.forgetDefinitions(t)
			p = db.openStream(t, s, before, p.memory)
			db.run(t, "CREATE TABLE t (n int, kind int, id int PRIMARY KEY, code int)", "INSERT INTO t VALUES (2, 3, 1, 4)")
			p.wantLines(t, "t c id=1 n=2 kind=3 code=4")

			before = p.pos
			p.close(t)
			db.run(t,
				"INSERT INTO t VALUES (2, 3, 2, 4)",
				"ALTER TABLE t ADD COLUMN later int FIRST",
				"INSERT INTO t VALUES (1, 2, 3, 3, 4)")
			p = db.openStream(t, s, before, p.memory)

			// The stored definition describes the older row.
			p.wantLines(t, "t c id=2 n=2 kind=3 code=4", "t c id=3 n=2 kind=3 code=4")
			p.wantGaps(t, "t", "t") // each time that rows have come for the dropped table

			wantHiddenColumnsSkipped(t, server)
			wantMismatchedRowsOmitted(t, server)
			wantWrongIDsCorrected(t, server)
			wantReadWithoutClientPrivilege(t, server)
		})
	}
}

func (r *streamReader) forgetDefinitions(t *testing.T) {
	t.Helper()
	if err := r.memory.SaveDefinitions(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
}

// wantHiddenColumnsSkipped reads tables to which the server has added columns that the catalog does
// not show.
func wantHiddenColumnsSkipped(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	db := newDatabase(t, server,
		"CREATE TABLE t (id int PRIMARY KEY)",
		"CREATE TABLE k (a int, b int NOT NULL, UNIQUE (a), UNIQUE (b))")
	if server.Flavour() == mysql.MariaDB {
		db.run(t,
			"ALTER TABLE t ADD url text UNIQUE, ADD title text UNIQUE",
			"ALTER TABLE t ADD SYSTEM VERSIONING",
			"SET system_versioning_alter_history = 1",
			"ALTER TABLE t ADD note text")
	}

	s := db.newSource(t, db.allTablesRouter(t))
	p := db.startStreamOf(t, s)

	db.run(t, "INSERT INTO t (id) VALUES (1)", "INSERT INTO k VALUES (2, 3)")
	p.wantLines(t, "t c id=1", "k c b=3")
	p.wantOmitted(t, s, nil)
}

// wantMismatchedRowsOmitted reads an ENUM value that has since been removed from the column
// definition, without a stored definition.
func wantMismatchedRowsOmitted(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	db := newDatabase(t, server,
		"CREATE TABLE orders (id int PRIMARY KEY, status enum('new', 'paid', 'void'))",
		"INSERT INTO orders VALUES (1, 'new')",
		"CREATE TABLE u (id int PRIMARY KEY)")
	wanted := columns{"orders": {"id", "status"}, "u": nil}
	p := db.startStream(t, wanted)

	p.close(t)
	db.run(t,
		"BEGIN",
		"UPDATE orders SET status = 'void'",
		"INSERT INTO u VALUES (1)",
		"UPDATE orders SET status = 'paid'",
		"COMMIT",
		"ALTER TABLE orders MODIFY status enum('new', 'paid')",
		"UPDATE orders SET status = 'new'")
	p.forgetDefinitions(t)

	p = db.resumeStream(t, wanted, p.pos, p.memory)
	p.wantLines(t, "u c id=1", "orders u id=1 status=new <- id=1 status=paid")
	p.wantResent(t, "orders")
}

// wantWrongIDsCorrected reads a row from before a column was replaced, without a stored definition.
// The column count and types still match, but a different column is the id.
func wantWrongIDsCorrected(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	db := newDatabase(t, server, "CREATE TABLE t (legacy_id int, id int PRIMARY KEY)", "INSERT INTO t VALUES (7, 1)")
	wanted := columns{"t": nil}
	p := db.startStream(t, wanted)

	p.close(t)
	db.run(t, "UPDATE t SET legacy_id = 8", "ALTER TABLE t DROP COLUMN legacy_id, ADD COLUMN n int", "UPDATE t SET n = 5")
	p.forgetDefinitions(t)

	p = db.resumeStream(t, wanted, p.pos, p.memory)
	p.wantLines(t, "t u id=8 <- id=7", "t u id=1 <- id=1")
	if gaps := p.memory.Gaps(); len(gaps) != 1 ||
		!strings.Contains(gaps[0].Cause, "decoded with a newer table definition") {
		t.Errorf("got the gaps %+v, want one for the row that was decoded wrongly", gaps)
	}

	// Rows that are read before the table is altered are right.
	db.run(t, "ALTER TABLE t DROP COLUMN n, ADD COLUMN m int FIRST", "UPDATE t SET m = 6")
	p.wantLines(t, "t u id=1 <- id=1")
	p.wantGaps(t, "t")
}

func wantReadWithoutClientPrivilege(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	db := newDatabase(t, server,
		"CREATE TABLE t (id int PRIMARY KEY)",
		"CREATE USER few IDENTIFIED BY 'p'",
		"GRANT REPLICATION SLAVE, SELECT ON *.* TO few")
	cfg := db.config()
	cfg.URL = "mysql://few@" + server.Addr()
	cfg.Password = "p"
	p := db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"t": nil})))

	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "t c id=1")
}

func TestStream_HandlesNamesThatDifferInCase(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for flavour, without := range map[string]string{"MySQL": "MINIMAL", "MariaDB": "NO_LOG"} {
		t.Run(flavour+", two tables", func(t *testing.T) {
			db := newDatabase(t, startServer(t, flavour, map[string]string{"binlog_row_metadata": without}),
				"CREATE TABLE t (id int PRIMARY KEY, a int)",
				"CREATE TABLE T (a int, id int PRIMARY KEY)",
				"CREATE TABLE `it's \\` (id int PRIMARY KEY)")
			p := db.startStream(t, columns{"t": nil, "T": nil, `it's \`: nil})

			db.run(t,
				"INSERT INTO t VALUES (1, 10)",
				"INSERT INTO T VALUES (20, 2)",
				"INSERT INTO `it's \\` VALUES (3)",
				"TRUNCATE TABLE T")
			p.wantLines(t, "t c id=1", "T c id=2", `it's \ c id=3`, "T t")
		})

		t.Run(flavour+", one table", func(t *testing.T) {
			db := newDatabase(t, startServer(t, flavour, map[string]string{"lower_case_table_names": "1"}),
				"CREATE TABLE Products (id int PRIMARY KEY)")
			p := db.startStream(t, columns{"products": nil, "made": nil})

			db.run(t,
				"INSERT INTO PRODUCTS VALUES (1)",
				"TRUNCATE TABLE Products",
				"CREATE TABLE Made (id int PRIMARY KEY)",
				"INSERT INTO MADE VALUES (2)")
			p.wantLines(t, "products c id=1", "products t", "made c id=2")
			p.wantCovered(t, "made", "products")
			p.wantGaps(t)
		})
	}
}

// MariaDB logs UUID and INET columns as plain bytes. Even binlog_row_metadata=FULL does not name
// their types.
func TestStream_ResolvesAmbiguousTypesFromCatalog(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MariaDB(t), "CREATE TABLE t (id uuid PRIMARY KEY, a inet6, b binary(16))")
	wanted := columns{"t": {"id", "a"}, "u": nil}
	p := db.startStream(t, wanted)

	db.run(t, "INSERT INTO t VALUES ('7F9C24E8-3B12-4FEF-91E0-56A2D5A5A500', '::1', 'x')")
	p.wantLines(t, "t c id=7f9c24e8-3b12-4fef-91e0-56a2d5a5a500 a=::1")

	from := p.pos
	db.run(t, "DELETE FROM t", "DROP TABLE t")
	p.wantLines(t, "t d <- id=7f9c24e8-3b12-4fef-91e0-56a2d5a5a500 a=::1")

	// Without the stored definition, a new stream cannot get the types any more.
	p.forgetDefinitions(t)
	p = db.resumeStream(t, wanted, from, p.memory)
	db.run(t, "CREATE TABLE u (id int PRIMARY KEY)", "INSERT INTO u VALUES (1)")
	p.wantLines(t, "u c id=1")
}

func TestStream_SplitsLargeRowsEvents(t *testing.T) {
	tier.Set(t, tier.Soak)
	settings := map[string]string{"binlog_row_event_max_size": "4194304"}
	onPrivateServers(t, settings, func(t *testing.T, server *devstack.MySQL) { wantBoundedBatches(t, server, "") })
}
