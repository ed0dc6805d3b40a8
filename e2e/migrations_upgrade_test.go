package e2e_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A release that keeps no definitions of tables leaves the stored ones outdated. After the second
// upgrade, they must not cause a resend for what that release has seen.
func TestUpgrade_RollbackAndSecondUpgradeResendNothing(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	old := release(t, lastRelease)
	seed := testSeed(t)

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
				kinds: withResends, rules: []ruleOptions{{}}, mark: markForAnyRelease,
			})

			current := w.cluster.sandboxes["a"].binary
			for _, s := range w.cluster.sandboxes {
				s.binary = old
			}

			w.start()
			w.runRound(withResends, noOutage)

			for _, restart := range []migrationOutage{
				rollingRestart("the upgrade", current),
				rollingRestart("the rollback", old),
				rollingRestart("the second upgrade", current),
			} {
				w.runRound(harmless, restart)
				w.runRound(withResends, noOutage)
			}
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

func markForAnyRelease(m *tableModel) []string {
	if m.onPostgres() {
		return []string{shiftByRewrite(m)}
	}
	return reloadPartition(m)
}

// rollingRestart replaces two nodes when it begins, and the third when it ends.
func rollingRestart(name, program string) migrationOutage {
	return migrationOutage{name, func(w *migrationFixture) func() {
		replace := func(id string) {
			w.cluster.terminate(w.t, id)
			w.cluster.sandboxes[id].binary = program
			w.cluster.start(w.t, id)
			w.cluster.awaitHealthy(w.t)
		}

		replace("a")
		replace("b")
		return func() { replace("c") }
	}}
}
