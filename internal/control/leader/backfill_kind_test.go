package leader

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestBackfillKind_IsGuardedIfTheSweepCanDeleteDocumentsWithoutApproval(t *testing.T) {
	inPlace := record.Definition{InPlace: true}

	for name, tt := range map[string]struct {
		known record.Record
		want  backfill.Kind
	}{
		"an initial load":             {record.Record{Next: &record.Generation{Definition: inPlace}}, backfill.Load},
		"a new index":                 {record.Record{Next: &record.Generation{Why: "a new query"}}, backfill.Load},
		"a reindex in place":          {record.Record{Next: &record.Generation{Definition: inPlace, Why: "a new query"}}, backfill.Rebuild},
		"an approved one":             {record.Record{Next: &record.Generation{Definition: inPlace, Why: "a rebuild", Adopt: true}}, backfill.Load},
		"a resend after the approval": {record.Record{Live: &record.Generation{Definition: inPlace, Adopt: true}}, backfill.Rebuild},
	} {
		coordinator := &storeCoordinator{known: &tt.known}
		if got := coordinator.backfillKind(tt.known.NewestGeneration()); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}
