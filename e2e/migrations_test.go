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
	playQuickMigrations(t, "postgres")
}

func TestMigrations_ConsumerEqualsMySQLTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	playQuickMigrations(t, "mysql")
}

func TestMigrations_ConsumerEqualsMariaDBTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	playQuickMigrations(t, "mariadb")
}

// playQuickMigrations leaves out the kinds whose sweep waits for a minute.
func playQuickMigrations(t *testing.T, flavour string) {
	kinds := slices.DeleteFunc(migrationKinds(), func(k migrationKind) bool { return k.replacesTable })
	playMigrations(t, migrationSetup{db: newMigratedDB(t, flavour, false), binary: raced, seed: testSeed(t), kinds: kinds}, 2)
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
				playMigrations(t, migrationSetup{db: db, binary: hurried, seed: seed, kinds: migrationKinds()}, len(migrationOutages))
			})
		}
	}
}

// playMigrations plays rounds, each with another outage. Even seeds follow cascades.
func playMigrations(t *testing.T, setup migrationSetup, rounds int) {
	setup.rules = drawnRules
	setup.mark = oneStatement(toggleTimeZone)

	if setup.followsCascades = setup.db.flavour != "postgres" && setup.seed%2 == 0; setup.followsCascades {
		setup.kinds = withCascades(setup.kinds)
	}

	w := newMigrationWorld(t, setup)
	w.start()

	for _, outage := range shuffled(w, migrationOutages)[:rounds] {
		w.play(setup.kinds, outage)
	}
}
