package health_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/source"
)

func TestStoreStatus_GroupsTablesByHowTheirChangesAreTracked(t *testing.T) {
	traced := func(name string, delay float64) api.StoreTable {
		return api.StoreTable{Name: name, Mode: api.TableTraced, DelaySeconds: &delay}
	}
	reconciled := func(name, reason string, delay float64) api.StoreTable {
		advice := []source.Advice{{Fix: "ALTER " + name + "; -- more WAL"}}
		return api.StoreTable{
			Name: name, Mode: api.TableReconciled, Reason: reason, DelaySeconds: &delay, Advice: advice,
		}
	}

	const tracks, reconciles = "tracks changes to ", "reconciles all documents to pick up changes to "
	for name, tt := range map[string]struct {
		tables []api.StoreTable
		want   []string
	}{
		"only the root table": {tables: []api.StoreTable{traced("a", 0)}},
		"one reason, and no pending change": {
			[]api.StoreTable{
				reconciled("b", "old", 0), traced("a", 0), reconciled("c", "old", 0), reconciled("d", "old", 0),
			},
			[]string{
				tracks + "a (no lag), and updates only the affected documents",
				reconciles + "b, c, d (changes wait for a reconciliation pass): old; " +
					"to make updates faster: ALTER b; and 2 more statements, which 'kafkasync check' prints",
			},
		},
		"two reasons": {
			[]api.StoreTable{reconciled("b", "old", 0), reconciled("c", "view", 3), reconciled("d", "old", 12)},
			[]string{
				reconciles + "b, d (lag up to 12 s): old; to make updates faster: ALTER b; ALTER d;",
				reconciles + "c (lag up to 3.0 s): view; to make updates faster: ALTER c;",
			},
		},
		"a name that looks like lines and a comment": {
			[]api.StoreTable{reconciled("`b; -- \nc\nc\n`", "old", 3)},
			[]string{reconciles + "`b; -- \nc\nc\n` (lag up to 3.0 s): old; to make updates faster: ALTER `b; -- \nc\nc\n`;"},
		},
		"an unknown delay": {
			[]api.StoreTable{traced("a", 0), {Name: "b", Mode: api.TableTraced}, traced("c", 1)},
			[]string{tracks + "a, b, c, and updates only the affected documents"},
		},
	} {
		var got []string
		for _, a := range health.ProgressLinesOfStore(&api.Store{Tables: tt.tables}) {
			got = append(got, a.Text)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
