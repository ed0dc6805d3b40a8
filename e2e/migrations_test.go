package e2e_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// These tests draw tables, rules, migrations, writes and outages from a seed. After each round, a
// consumer must equal every table, and exactly those tables must have been resent that needed it.
// A seed does not fix the timing.
//
// To add a kind of migration, add a row in one of the files migrations_kinds*.

func TestMigrations_ConsumerEqualsPostgresTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	runQuickMigrations(t, "postgres")
}

func TestMigrations_ConsumerEqualsMySQLTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	runQuickMigrations(t, "mysql")
}

func TestMigrations_ConsumerEqualsMariaDBTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	runQuickMigrations(t, "mariadb")
}

// runQuickMigrations leaves out the kinds whose sweep waits for a minute.
func runQuickMigrations(t *testing.T, flavour string) {
	kinds := slices.DeleteFunc(migrationKinds(), func(k migrationKind) bool { return k.replacesTable })
	setup := migrationSetup{db: newMigratedDB(t, flavour, false), binary: raceBuild, seed: testSeed(t), kinds: kinds}
	runMigrations(t, setup, 2)
}

// Three seeds in four have a binlog without column names, which is the servers' default.
func TestMigrations_ConsumerEqualsItsTablesThroughEveryOutage(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	first := testSeed(t)
	for i := range envInt(t, "E2E_SEEDS", 3) {
		seed := first + uint64(i)

		for _, flavour := range migratedFlavours {
			t.Run(fmt.Sprintf("%s/%d", flavour, seed), func(t *testing.T) {
				t.Parallel()

				db := newMigratedDB(t, flavour, seed%4 != 0)
				setup := migrationSetup{db: db, binary: hurriedBuild, seed: seed, kinds: migrationKinds()}
				runMigrations(t, setup, len(migrationOutages))
			})
		}
	}
}

// runMigrations plays rounds, each with another outage. Even seeds follow cascades.
func runMigrations(t *testing.T, setup migrationSetup, rounds int) {
	setup.rules = drawnRules
	setup.mark = oneStatement(toggleTimeZone)

	setup.followsCascades = setup.db.flavour != "postgres" && setup.seed%2 == 0
	if setup.followsCascades {
		setup.kinds = withCascades(setup.kinds)
	}

	w := newMigrationFixture(t, setup)
	w.start()

	for _, outage := range shuffled(w, migrationOutages)[:rounds] {
		w.runRound(setup.kinds, outage)
	}
}
