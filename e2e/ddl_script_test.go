package e2e_test

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestSimulatedDDL_LeavesSameGapsAndDropsOnRealServers(t *testing.T) {
	tier.Set(t, tier.Migrations)

	for _, flavour := range migratedFlavours {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()
			testSimulatedDDL(t, newMigratedDB(t, flavour, false))
		})
	}
}

func createTablesOfSimulatedDDL(t *testing.T, db *migratedDB, session sqlSession) {
	partitioning := "PARTITION BY RANGE (id) (PARTITION old VALUES LESS THAN (10), PARTITION young VALUES LESS THAN (20))"
	if db.flavour == "postgres" {
		partitioning = "PARTITION BY RANGE (id); CREATE TABLE old PARTITION OF partitioned FOR VALUES FROM (0) TO (10); " +
			"CREATE TABLE young PARTITION OF partitioned FOR VALUES FROM (10) TO (20)"
	}

	for _, table := range []string{"rewritten", "dropped", "uncaptured", "former", "swapped", "uncaptured_copy", "partitioned"} {
		var options string
		if table == "partitioned" {
			options = partitioning
		}

		_, err := session(fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY, price decimal(4, 1)) %s; "+
			"INSERT INTO %[1]s VALUES (1, 0.5), (11, 0.5)", table, options))
		must(t, err)
	}
}

func testSimulatedDDL(t *testing.T, db *migratedDB) {
	session := db.connect()
	createTablesOfSimulatedDDL(t, db, session)

	// Without backfills, the gaps stay in the status.
	s := newSandbox(t, plainBuild, kafkaSection(devtest.Kafka(t).Brokers(), 1), fmt.Sprintf(`- name: %s
  source: {%s: {url: %q}}
  backfill: off
  tables:
    - {match: %[4]s.unc*, skip: true}
    - {match: %[4]s.old, skip: true}
    - {match: %[4]s.*, topic: '%[5]s-{table}', delay: 0}`, db.name, db.flavour, db.url, db.schema, devtest.Topic(t)))
	s.start(t).awaitState(t, "streaming")

	want := map[string]source.GapKind{}
	for _, ddl := range []sourcetest.DDL{
		sourcetest.AddTable(), sourcetest.RenameTable(), sourcetest.SwapTable(),
		sourcetest.RewriteColumn(), sourcetest.RemovePartition(), sourcetest.DropTable(),
	} {
		sql := ddl.MySQL
		if db.flavour == "postgres" {
			sql = ddl.Postgres
			ddl.Gap = cmp.Or(ddl.GapOnPostgres, ddl.Gap)
		}
		_, err := session(sql)
		must(t, err)

		if ddl.Drops {
			s.awaitStatusText(t, "dropped table "+db.schema+"."+ddl.Table)
		} else {
			want[ddl.Table] = ddl.Gap
		}
	}

	eventually(t, time.Minute, func() string {
		got := map[string]source.GapKind{}
		for _, g := range s.gaps(t) {
			if !g.IsInitialSnapshot() {
				got[strings.TrimPrefix(g.Table, db.schema+".")] = g.Kind
			}
		}

		if !maps.Equal(got, want) {
			return fmt.Sprintf("got the gaps %q, want %q", got, want)
		}
		return ""
	})
}
