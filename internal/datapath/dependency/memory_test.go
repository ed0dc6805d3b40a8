package dependency_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// withDefaultIdentity returns a table whose old rows hold only the id.
func withDefaultIdentity(name string) *source.Table {
	table := tableOf(name, "parent", "name")
	table.Identity = []string{"id"}
	return table
}

func TestMemory_SuppliesOldRow(t *testing.T) {
	long := strings.Repeat("1", 2000)

	// A step is OP|OLD|NEW with the columns id, parent, name and counter, or an event. want is what
	// the last step causes.
	for name, tt := range map[string]struct{ steps, want string }{
		"a first change":            {"u||1 7 0 1", "7 pass"},
		"an unread column":          {"u||1 7 0 1; u||1 7 0 2", ""},
		"the same after an insert":  {"c||1 7 0 1; u||1 7 0 2", ""},
		"another row":               {"c||1 7 0 1; u||2 7 0 1", "7 pass"},
		"a read column":             {"c||1 7 0 0; u||1 7 1 0", "7"},
		"a value that changes back": {"c||1 7 0 0; u||1 7 1 0; u||1 7 0 0", "7"},
		"NULL":                      {"c||1 7 0 0; u||1 7 ~ 0", "7"},
		"a move":                    {"c||1 7 0 0; u||1 8 0 0", "8 7"},
		"a delete":                  {"c||1 7 0 0; d|1 - - -|", "7"},
		"a deleted key":             {"c||1 7 0 0; d|1 - - -|; u||1 7 0 0", "7 pass"},
		"a new key":                 {"c||1 7 0 0; u|1 - - -|2 7 0 0; u||2 8 0 0", "8 7"},
		"the former key":            {"c||1 7 0 0; u|1 - - -|2 7 0 0; u||1 7 0 0", "7 pass"},
		"a key in TOAST":            {"c||1 7 0 0; u|1 - - -|- 8 0 0; u|1 - - -|- 9 0 0", "9 8"},
		"an unknown key":            {"c||1 7 0 0; u||? 7 1 0; u||1 7 0 0", "7 pass"},
		"an unknown value":          {"c||1 7 ? 0; u||1 7 ? 0", "7"},
		"an equal long value":       {"c||1 7 " + long + " 0; u||1 7 " + long + " 1", ""},
		"another long value":        {"c||1 7 " + long + " 0; u||1 7 " + long + "2 0", "7"},
		"a long old parent":         {"c||1 " + long + " 0 0; u||1 7 0 0", "7 pass"},
		"unchanged TOAST":           {"c||1 7 " + long + " 0; u||1 7 - 1; u||1 7 " + long + " 2", ""},
		"TOAST that was never seen": {"u||1 7 - 1; u||1 7 - 2", ""},
		"such TOAST replaced":       {"u||1 7 - 1; u||1 7 0 1", "7"},
		"DDL":                       {"c||1 7 0 0; relation; u||1 7 0 0", "7 pass"},
		"a truncate":                {"c||1 7 0 0; t||; u||1 7 0 0", "7 pass"},
		"a gap":                     {"c||1 7 0 0; gap; u||1 7 0 0", "7 pass"},
		"a reindex":                 {"c||1 7 0 0; reindex; u||1 7 0 1", ""},
		"another join column":       {"c||1 7 0 0; join; u||1 7 0 1", "0 pass"},
		"a replayed change":         {"u||1 7 0 0; restart; u||1 7 0 0", "7 pass"},
		"a row that was forgotten":  {"c||1 7 0 0; bulk; u||1 7 0 0", "7 pass"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := runSteps(t, tt.steps); got != tt.want {
					t.Errorf("got %q, want %q", got, tt.want)
				}
			})
		})
	}
}

func runSteps(t *testing.T, steps string) string {
	r, table := newTrackerFixture(t), withDefaultIdentity(variants)
	r.start()

	var got []string
	for n, step := range strings.Split(steps, "; ") {
		switch parts := strings.Split(step, "|"); step {
		case "relation":
			table = withDefaultIdentity(variants)
		case "restart":
			r.stop()
			r.start()
		case "reindex":
			r.locked(func() { r.generations[0].Group = "b" })
		case "join":
			trace := shopTrace()
			trace.Tables[3].Lookups[0].Inputs = []string{"name"}
			r.locked(func() { r.generations[0].Trace = trace })
		case "gap":
			if _, err := r.HandleMissedChanges(t.Context(), nil, []source.Gap{{Table: variants}}); err != nil {
				t.Fatal(err)
			}
		case "bulk":
			for id := range 10_000 {
				r.change(table, kafkasync.Created, "", fmt.Sprintf("%01000d ~ 0 0", id), "bulk")
			}
		default:
			got = r.change(table, kafkasync.Op(step[0]), parts[1], parts[2], fmt.Sprint(n))
		}

		r.advance(2 * time.Second)
		r.locked(func() {
			if len(r.passes) > 0 {
				got = append(got, "pass")
			}
			r.passes = nil
		})
	}
	return strings.ReplaceAll(strings.Join(got, " "), " for a", "")
}
