package migrate

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

func saveOld(fields string) state.Command {
	return state.SaveBackfill{Pipeline: "shop", Data: "{" + fields + "}"}
}

func decodeBackfills(t *testing.T, s *state.State) (all []backfill.Backfill) {
	t.Helper()
	for _, stored := range new(state.Lister).Pipelines(s)[0].Backfills {
		var b backfill.Backfill
		if err := json.Unmarshal([]byte(stored.Data), &b); err != nil {
			t.Fatal(err)
		}
		all = append(all, b)
	}
	return all
}

func TestPlan_GivesBackfillsTheirKinds(t *testing.T) {
	for fields, want := range map[string]backfill.Kind{
		`"why":"gap","state":"running"`:               backfill.Repair,
		`"why":"gap","state":"done"`:                  backfill.Summary,
		`"why":"refresh"`:                             backfill.Refresh,
		`"why":"order"`:                               backfill.Resend,
		`"why":"order","where":"id < 5","for":"g"`:    backfill.Filtered,
		`"why":"order","ids":["7"],"for":"g"`:         backfill.NamedIDs,
		`"why":"order","for":"g"`:                     backfill.Rebuild,
		`"why":"order","for":"g","automatic":true`:    backfill.AutoRebuild,
		`"why":"touch","where":"parent_id = 1"`:       backfill.Touch,
		`"why":"touch"`:                               backfill.TouchAll,
		`"why":"touch","partitions":{"arrived":[17]}`: backfill.Partitions,
	} {
		got := decodeBackfills(t, migrated(t, grant("shop"), saveOld(`"table":"t","after":"7",`+fields)))[0]
		if got.Kind != want || got.After != "7" {
			t.Errorf("%s: got %+v, want the kind %s, and the cursor", fields, got, want)
		}
	}
}

func TestPlan_KeepsWithheldSweepWithheld(t *testing.T) {
	s := migrated(t, grant("shop"),
		saveOld(`"table":"t","why":"order","state":"done","rows":1000,"ended":"2026-01-02T00:00:00Z"`),
		saveOld(`"table":"t","why":"gap","state":"done","rows":10,"ended":"2026-01-01T00:00:00Z"`),
		saveOld(`"table":"t","why":"order","for":"g","state":"done","rows":3,"ended":"2026-01-03T00:00:00Z"`),
		saveOld(`"table":"t","why":"refresh","state":"running","since":5,"rows":3,"error":"t has shrunk from 1,000 to 3 rows; as"`),
	)

	want := map[string]source.RowCount{"t": {Rows: 1000}}
	if got := state.RowCountsBucket("shop").All(s); !maps.Equal(got, want) {
		t.Errorf("got the counts %v, want %v", got, want)
	}
	if got := decodeBackfills(t, s)[3]; !got.Withheld || got.CountAtStart != 1000 {
		t.Errorf("got %+v, want it withheld, and begun at 1000 rows", got)
	}
}
