package e2e_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Harmless migrations during the upgrade must not cause a resend.
func TestUpgrade_KeepsDefinitionsOfTables(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	old := release(t, lastRelease)
	seed := tier.Seed(t)

	harmless := kindsNamed(t, "add an index", "comment", "change a default", "change nullability", "lengthen a varchar",
		"add a column with a default", "rename a column", "drop a column", "add an enum label",
		"add an empty partition")
	// Both releases resend the table after these.
	withResends := slices.Concat(harmless,
		kindsNamed(t, "convert values within a type", "drop a partition by a statement"))

	for _, flavour := range migratedFlavours {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()

			w := newMigrationFixture(t, migrationSetup{
				db: newMigratedDB(t, flavour, false), binary: raceBuild, seed: seed,
				kinds: withResends, rules: []ruleOptions{{}}, mark: markByRewrite,
			})

			current := w.cluster.sandboxes["a"].binary
			for _, s := range w.cluster.sandboxes {
				s.binary = old
			}

			w.start()
			w.runRound(withResends, noOutage)
			w.runRound(harmless, upgradeTo(current))
			w.runRound(withResends, noOutage)
		})
	}
}

func kindsNamed(t *testing.T, names ...string) []migrationKind {
	kinds := slices.DeleteFunc(migrationKinds(), func(k migrationKind) bool { return !slices.Contains(names, k.name) })
	if len(kinds) != len(names) {
		t.Fatalf("got %d kinds of migration, want those named %q", len(kinds), names)
	}
	return kinds
}

func markByRewrite(m *tableModel) []string {
	if m.onPostgres() {
		return []string{shiftByRewrite(m)}
	}
	return reloadPartition(m)
}

// upgradeTo stops all nodes when it begins, and starts them with another program when it ends.
func upgradeTo(program string) migrationOutage {
	return migrationOutage{"the upgrade", func(w *migrationFixture) func() {
		for _, id := range nodeIDs {
			w.cluster.terminate(w.t, id)
			w.cluster.sandboxes[id].binary = program
		}

		return func() {
			w.cluster.start(w.t, nodeIDs...)
			w.cluster.awaitHealthy(w.t)
		}
	}}
}
