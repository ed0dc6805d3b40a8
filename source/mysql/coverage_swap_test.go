package mysql_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// copyByTriggers returns the statements with which pt-online-schema-change and LHM copy the table
// t. prefix begins the names of their triggers.
func copyByTriggers(prefix, copied, alter string) string {
	return fmt.Sprintf(`CREATE TABLE %[2]s LIKE t; ALTER TABLE %[2]s %[3]s;
		CREATE TRIGGER %[1]s_del AFTER DELETE ON t FOR EACH ROW DELETE IGNORE FROM %[2]s WHERE %[2]s.id <=> OLD.id;
		CREATE TRIGGER %[1]s_upd AFTER UPDATE ON t FOR EACH ROW REPLACE INTO %[2]s (id, name) VALUES (NEW.id, NEW.name);
		CREATE TRIGGER %[1]s_ins AFTER INSERT ON t FOR EACH ROW REPLACE INTO %[2]s (id, name) VALUES (NEW.id, NEW.name);
		INSERT IGNORE INTO %[2]s (id, name) SELECT id, name FROM t`, prefix, copied, alter)
}

// copyByGhost returns the statements with which gh-ost copies the table t. Its tables' names begin
// with base.
func copyByGhost(base, alter string) string {
	return fmt.Sprintf(`create /* gh-ost */ table %[1]s_ghc (id int PRIMARY KEY);
		create /* gh-ost */ table %[1]s_gho like t; alter /* gh-ost */ table %[1]s_gho %[2]s;
		insert /* gh-ost */ into %[1]s_ghc values (1);
		insert /* gh-ost */ ignore into %[1]s_gho (id, name) select id, name from t;
		drop /* gh-ost */ table %[1]s_ghc`, base, alter)
}

// readToMarker inserts a row into the table done, and reads up to that row.
func (db *database) readToMarker(t *testing.T, p *streamReader) {
	t.Helper()

	last := fmt.Sprintf("done c id=%d", nextID.Add(1))
	db.run(t, "INSERT INTO done VALUES ("+strings.TrimPrefix(last, "done c id=")+")")
	for !slices.Contains(p.lines, last) {
		p.readLines(t, len(p.lines)+1)
	}
}

func newSwapDatabase(t *testing.T, server *devstack.MySQL) *database {
	t.Helper()
	return newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, name varchar(20))",
		"INSERT INTO t VALUES (1, 'same'), (2, 'same'), (3, 'other')", "CREATE TABLE done (id int PRIMARY KEY)")
}

func TestSwap_ResendsTableUnlessBinlogShowedOnlineSchemaChange(t *testing.T) {
	tier.Set(t, tier.Integration)

	const (
		swap      = "RENAME TABLE t TO _t_old, _t_new TO t"
		ghostSwap = "rename /* gh-ost */ table t to _t_del, _t_gho to t"
		writes    = "UPDATE t SET name = 'x' WHERE id = 1; DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (4, 'y')"
		reconnect = "" // a new stream begins here
	)
	percona := copyByTriggers("pt_osc_shop_t", "_t_new", "ADD color int")
	lhm := copyByTriggers("lhmt", "lhmn_t", "ADD color int")
	ghost := copyByGhost("_t", "ADD color int")

	for _, tt := range []struct {
		name   string
		run    []string
		resent bool
	}{
		{"pt-online-schema-change", []string{percona, writes, swap}, false},
		{"drop_swap", []string{percona, writes, "DROP TABLE IF EXISTS t", "RENAME TABLE _t_new TO t"}, false},
		{
			"new-table-name",
			[]string{copyByTriggers("pt_osc_shop_t", "next", "ADD color int"), "RENAME TABLE t TO _t_old, next TO t"},
			false,
		},
		{
			"LHM with two steps",
			[]string{lhm, writes, "ALTER TABLE t RENAME lhma_2027_01_01_12_00_00_000_t", "ALTER TABLE lhmn_t RENAME t"},
			false,
		},
		{"gh-ost", []string{ghost, "DELETE FROM t WHERE id = 2; DELETE FROM _t_gho WHERE id = 2", ghostSwap}, false},
		{"timestamp-old-table", []string{ghost, "rename /* gh-ost */ table t to _t_20270101120000_del, _t_gho to t"}, false},
		{
			"two-step with force-table-names",
			[]string{
				copyByGhost("_x", "ADD color int"),
				"alter /* gh-ost */ table t rename _x_del",
				"alter /* gh-ost */ table _x_gho rename t",
			},
			false,
		},

		{
			"import",
			[]string{"CREATE TABLE _t_new LIKE t; ALTER TABLE _t_new ADD color int; INSERT INTO _t_new (id) VALUES (7)", swap},
			true,
		},
		{
			"import into _t_gho",
			[]string{
				"CREATE TABLE _t_gho LIKE t; INSERT INTO _t_gho (id) VALUES (7)",
				"RENAME TABLE t TO _t_20270101120000_del, _t_gho TO t",
			},
			true,
		},
		{"the copy is purged", []string{percona, "DELETE FROM _t_new WHERE id = 1", swap}, true},
		{"a unique index drops a row", []string{copyByGhost("_t", "ADD UNIQUE (name)"), ghostSwap}, true},
		{"another table comes second", []string{percona, "DROP TABLE t", "CREATE TABLE t LIKE _t_new"}, true},
		{"restart during the copy", []string{percona, reconnect, swap}, true},
		{"restart during gh-ost", []string{ghost, reconnect, ghostSwap}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
				db := newSwapDatabase(t, server)
				p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

				for _, statements := range tt.run {
					if statements != reconnect {
						db.run(t, statements)
						continue
					}
					db.readToMarker(t, p)
					p = db.openStream(t, db.newSource(t, db.allTablesRouter(t)), p.pos, p.memory)
				}
				db.readToMarker(t, p)

				if tt.resent {
					p.wantGaps(t, "t")
				} else {
					p.wantGaps(t)
				}
				p.wantOnlyShadowsDropped(t)
			})
		})
	}
}

// wantOnlyShadowsDropped checks that the status has no abandoned topic to warn of.
func (r *streamReader) wantOnlyShadowsDropped(t *testing.T) {
	t.Helper()

	for _, c := range r.memory.CapturedTables() {
		if c.IsDropped() && !c.IsDroppedShadow() {
			t.Errorf("got %s dropped, want only shadow tables", c.Table)
		}
	}
}

// If the table counted as dropped between the steps, its running backfills would be deleted.
func TestSwap_KeepsTableAndCheckpointBetweenTwoSteps(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		wanted := columns{"t": nil, "done": nil}
		p := db.startStream(t, wanted)

		db.run(t, copyByTriggers("pt_osc_shop_t", "_t_new", "ADD color int"), "DROP TABLE t", "INSERT INTO done VALUES (0)")
		for len(p.lines) == 0 {
			if _, err := p.next(t); err != nil {
				t.Fatal(err)
			}
		}
		p.wantCovered(t, "done", "t")

		// The node crashes, and the table comes back empty.
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)")
		p = db.resumeStream(t, wanted, p.pos, p.memory)
		db.readToMarker(t, p)
		p.wantGaps(t, "t")
	})
}

// Each table has a change before the rename, so that the decoder knows it by its old name.
func TestRename_IsFollowedAcrossDatabases(t *testing.T) {
	tier.Set(t, tier.Integration)

	for _, tt := range []struct {
		name, rename string
		captured     []string // the tables that then get a row and a gap; away is not captured
	}{
		{"from a database that is not captured", "RENAME TABLE $away.t TO u", []string{"$.u"}},
		{"into another captured database", "RENAME TABLE t TO $other.u", []string{"$other.u"}},
		{"by ALTER TABLE", "ALTER TABLE t ADD color int, RENAME TO $other.u", []string{"$other.u"}},
		{"into the default database", "ALTER TABLE $away.t RENAME TO u", []string{"$.u"}},
		{"without a default database", "USE information_schema; RENAME TABLE $away.t TO $.u; USE $", []string{"$.u"}},
		{"staging and live swap", "RENAME TABLE t TO tmp, $away.t TO t, tmp TO $away.t", []string{"$.t"}},
		{
			"two captured tables swap", "RENAME TABLE t TO $away.tmp, $other.t TO t, $away.tmp TO $other.t",
			[]string{"$.t", "$other.t"},
		},
		{"away and back", "RENAME TABLE t TO $away.u; DELETE FROM $away.u; RENAME TABLE $away.u TO t", []string{"$.t"}},
		{
			"after a dropped database",
			"DROP DATABASE $other; CREATE DATABASE $other; RENAME TABLE $away.t TO $other.t",
			[]string{"$other.t"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
				db := newDatabase(t, server)
				named := strings.NewReplacer("$away", devtest.DatabaseOnMySQL(t, server), "$other",
					devtest.DatabaseOnMySQL(t, server), "$", db.name).Replace
				db.run(t, named("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE $away.t LIKE t; CREATE TABLE $other.t LIKE t"))

				wanted := columns{}
				for _, table := range []string{"$.t", "$.u", "$other.t", "$other.u"} {
					wanted[named(table)] = nil
				}
				p := db.startStreamOf(t, db.newSource(t, wanted))
				db.run(t, named("INSERT INTO $away.t VALUES (1); INSERT INTO t VALUES (2); INSERT INTO $other.t VALUES (3)"))
				p.wantLines(t, "t c id=2", named("$other.t c id=3"))

				db.run(t, named(tt.rename))
				var lines, gaps []string
				for _, table := range tt.captured {
					db.run(t, named("INSERT INTO "+table+" (id) VALUES (9)"))
					table = strings.TrimPrefix(named(table), db.prefix())
					lines = append(lines, table+" c id=9")
					gaps = append(gaps, table)
				}

				p.wantLines(t, lines...)
				p.wantGaps(t, gaps...)
			})
		})
	}
}
