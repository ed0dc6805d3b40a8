package main_test

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
)

func TestStatus_SaysOnceWhyTablesAreNotCaptured(t *testing.T) {
	const cause = "the role is not allowed to add tables"
	shop := api.Pipeline{Name: "shop", State: "streaming", Tables: []string{"public.film"}}

	var tables []api.StoreTable
	for _, table := range []string{"public.actor", "public.category", "public.language"} {
		fault := &kafkasync.Fault{
			Kind: faultkind.NotInPublication,
			What: "publication p lacks " + table + ", and " + cause,
			Fix:  "ALTER PUBLICATION p ADD TABLE " + table + ";",
		}
		shop.Uncaptured = append(shop.Uncaptured, api.NewUncapturedTable(table, fault))
		tables = append(tables, api.StoreTable{
			Name: table, Mode: api.TableReconciled, Reason: "the table is not captured",
		})
	}

	status := api.Status{
		Pipelines: []api.Pipeline{shop},
		Stores:    []api.Store{{Name: "unaffected", Pipeline: "shop", Table: "public.film"}},
	}
	for _, name := range []string{"films", "titles"} {
		passes := &api.Reconciliation{Regular: tables[0].Name + ": " + tables[0].Reason}
		status.Stores = append(status.Stores, api.Store{
			Name: name, Pipeline: "shop", Table: "public.film", Tables: tables, Reconciliation: passes,
		})
	}

	for _, table := range tables {
		status.Gaps = append(status.Gaps, api.Gap{
			Pipeline: "shop", Table: table.Name, Cause: "it has left the publication", Closing: true,
		})
	}

	var out strings.Builder
	if err := main.WriteStatus(&out, status, false, time.Now()); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		cause, "it has left the publication", "tables: public.actor, public.category, public.language\n",
		"also affects: store films and store titles\n", "ADD TABLE public.language;",
	} {
		if got := strings.Count(out.String(), want); got != 1 {
			t.Errorf("got %q %d times, want it once in\n%s", want, got, out.String())
		}
	}
}
