package e2e_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// These tests draw tables, rules, migrations, writes and outages from a seed. After each round, a
// consumer must equal every table, and exactly those tables must have been resent that needed it.
// A seed does not fix the timing.
//
// To add a kind of migration, add a row in one of the files migrations_kinds*.

// The gate's three tests share the modes and the outages, so that each occurs with any seed.

func TestMigrations_ConsumerEqualsPostgresTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()

	setup := migrationSetup{db: newMigratedDB(t, "postgres", false), hasWildcard: new(true)}
	runQuickMigrations(t, setup, "a pause", "a kill")
}

func TestMigrations_ConsumerEqualsMySQLTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()

	setup := migrationSetup{db: newMigratedDB(t, "mysql", false), hasWildcard: new(true)}
	runQuickMigrations(t, setup, "no outage", "a failover")
}

func TestMigrations_ConsumerEqualsMariaDBTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()

	setup := migrationSetup{db: newMigratedDB(t, "mariadb", false), hasWildcard: new(false), followsCascades: true}
	runQuickMigrations(t, setup, "a stop", "a frozen leader")
}

// runQuickMigrations plays a round with each of the named outages. It leaves out the kinds whose
// sweep waits for a minute.
func runQuickMigrations(t *testing.T, setup migrationSetup, outages ...string) {
	setup.binary = raceBuild
	setup.seed = tier.Seed(t)
	setup.kinds = slices.DeleteFunc(migrationKinds(), func(k migrationKind) bool { return k.replacesTable })
	w := startRandomMigrations(t, setup)

	for _, name := range outages {
		w.runRound(w.kinds, outageNamed(name))
	}
}

func outageNamed(name string) migrationOutage {
	return migrationOutages[slices.IndexFunc(migrationOutages, func(o migrationOutage) bool { return o.name == name })]
}

func TestMigrations_ConsumerEqualsItsTablesThroughEveryOutage(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	first := tier.Seed(t)
	for i := range envInt(t, "E2E_SEEDS", 3) {
		for _, flavour := range migratedFlavours {
			runSeedOfMigrations(t, flavour, first+uint64(i), migrationOutages...)
		}
	}
}

func TestMigrations_ConsumerEqualsItsTablesAfterCrashesOfPostgres(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	version := devtest.DefaultPostgresVersion()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: version, Settings: map[string]string{"fsync": "off", "synchronous_commit": "on"},
	})
	must(t, err)
	t.Cleanup(func() { noError(t, server.Close()) })

	w := startRandomMigrations(t, migrationSetup{
		db: newMigratedPostgres(t, server), binary: alwaysHurriedBuild, seed: tier.Seed(t), kinds: migrationKinds(),
	})
	for range 3 {
		w.runRound(w.kinds, crashOf(server))
	}
}

func TestMigrations_ConsumerEqualsItsTablesAfterIncidents(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	// A TRUNCATE is not harmless for a table from which another inherits.
	harmless := slices.DeleteFunc(harmlessKinds(), func(k migrationKind) bool { return k.replacesRows })

	broker := startRestorableKafka(t)
	w := startRandomMigrations(t, migrationSetup{
		db:          newMigratedDB(t, "postgres", false),
		brokers:     broker.kafka.Brokers(),
		binary:      alwaysHurriedBuild,
		seed:        tier.Seed(t),
		kinds:       slices.Concat(harmless, reshapingKinds()),
		hasWildcard: new(true),
	})

	w.runRound(harmless, noOutage)

	// The writes also reach the inheriting table. The next round resends nothing that would hide a miss.
	for _, table := range w.tables {
		w.migrate(table, []string{"UPDATE " + table.name + " SET n = n + 1"})
	}
	w.runRound(harmless, oversizedKey())

	for _, incident := range shuffled(w, []migrationOutage{lateConsumer(), powerFailureOf(broker)}) {
		w.runRound(harmless, incident)
	}
}

// If a failover or a kill follows harmless ALTERs, the checkpoint can be older than the stored
// definitions. The rows in between then need the replaced ones.
func TestMigrations_CrashResendsNothingIfBinlogLacksColumnNames(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	runSeedOfMigrations(t, "mysql", 138421, outageNamed("a failover"))
	runSeedOfMigrations(t, "mysql", 138422, outageNamed("a kill"))
}

// runSeedOfMigrations plays rounds in a subtest, each with another outage. Even seeds follow
// cascades. Three seeds in four have a binlog without column names, which is the servers' default.
func runSeedOfMigrations(t *testing.T, flavour string, seed uint64, outages ...migrationOutage) {
	t.Run(fmt.Sprintf("%s/%d", flavour, seed), func(t *testing.T) {
		t.Parallel()

		w := startRandomMigrations(t, migrationSetup{
			db:              newMigratedDB(t, flavour, seed%4 != 0),
			binary:          alwaysHurriedBuild,
			seed:            seed,
			kinds:           migrationKinds(),
			followsCascades: flavour != "postgres" && seed%2 == 0,
		})

		for _, outage := range shuffled(w, outages) {
			w.runRound(w.kinds, outage)
		}
	})
}

func startRandomMigrations(t *testing.T, setup migrationSetup) *migrationFixture {
	setup.rules = drawnRules
	setup.mark = oneStatement(toggleTimeZone)
	if setup.followsCascades && setup.db.flavour == "mysql" && devstack.UsesDefaultSettings() {
		_, err := setup.db.connect()(devstack.EnableGTIDsSQL)
		must(t, err)
	}
	if setup.followsCascades {
		setup.kinds = withCascades(setup.kinds)
	}

	w := newMigrationFixture(t, setup)
	w.start()
	return w
}
