package main_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/condition/conditiontest"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// reindexingStore returns the leader's status of a store whose process reports one condition for the
// live generation, and one for the next.
func reindexingStore(name string, onLive, onNext condition.Kind) api.Store {
	one := api.Store{Name: name, Pipeline: "shop", Table: "public.items", State: api.StoreLoading, Processes: 1}
	pair := condition.Set{conditiontest.New(name, onLive, "1"), conditiontest.New(name, onNext, "2")}

	one.SetConditions(diagnosis.Conditions(&diagnosis.Facts{
		Store:   &one,
		Record:  &record.Record{Live: &record.Generation{Name: "1"}, Next: &record.Generation{Name: "2"}},
		Reports: record.Reports{{Conditions: pair}},
	}))
	return one
}

func TestConditions_EveryPairIsPrinted(t *testing.T) {
	kinds := append(slices.Sorted(maps.Values(conditiontest.Kinds(t, "../.."))), conditiontest.Unknown)

	for _, onNext := range kinds {
		t.Run(string(onNext), func(t *testing.T) {
			status := api.Status{
				Cluster: api.Cluster{Leader: "a"}, Pipelines: []api.Pipeline{{Name: "shop", State: "streaming"}},
			}
			for i, onLive := range kinds {
				status.Stores = append(status.Stores, reindexingStore(fmt.Sprintf("s%02d", i), onLive, onNext))
			}
			address := serveNode(t, statusHandler(t, status))

			for _, line := range []string{"status", "store list"} {
				got := runCommand(t.Context(), append(strings.Fields(line), "--address", address)...)
				if got.exit != 0 || strings.Contains(got.stdout, "All is well") {
					t.Fatalf("%s: got %+v, want the problems", line, got)
				}

				for i := range status.Stores {
					if problem := checkPrinted(got.stdout, &status.Stores[i]); problem != "" {
						t.Errorf("%s, with %s on the live generation: %s", line, kinds[i], problem)
					}
				}
			}
		})
	}
}

// checkPrinted returns "" if the output has the store's state, and each of its two conditions once,
// in their order, and with their own fixes.
func checkPrinted(out string, s *api.Store) (problem string) {
	order := slices.Clone(s.Conditions)
	last := order[len(order)-1]
	if last.Kind == condition.Damage && strings.Index(out, last.What) < strings.Index(out, order[0].What) {
		slices.Reverse(order) // damage is urgent, and may overtake the other
	}

	var want []string
	for _, c := range order {
		headline := "Store " + s.Name + c.AfterName()
		if c.Stops() {
			headline = "Store " + s.Name + " is waiting: " + c.What
		}
		want = append(want, headline, "to fix: "+c.Fix)
	}

	var got []string
	state := "none"
	for line := range strings.Lines(out) {
		if strings.Contains(line, " of "+s.Name+">") {
			got = append(got, strings.TrimSpace(line))
		} else if strings.HasPrefix(line, s.Name+" ") {
			state = strings.Fields(line)[2]
		}
	}

	switch {
	case len(s.Conditions) != 2 || !slices.Equal(got, want):
		return fmt.Sprintf("got %q, want %q", got, want)
	case state != s.State:
		return fmt.Sprintf("got the state %s, want %s", state, s.State)
	}
	return ""
}
