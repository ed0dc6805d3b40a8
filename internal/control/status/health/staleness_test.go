package health_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

func TestVerdict_SaysInSyncOnlyWithEvidence(t *testing.T) {
	const well = "All is well: pipeline shop publishes every change"

	for _, tt := range []struct {
		name, fields, want string
		problems           int
	}{
		{"in sync", `"stale_seconds": 2, "stale_bound_seconds": 60`, well + ", and store film is in sync", 0},
		{
			"within the bound", `"stale_seconds": 12, "stale_bound_seconds": 90, "stale_stage": "pass"`,
			well + "; store film is 12 s behind, and waits for a pass (bound: 1.5 min)", 0,
		},
		{
			"beyond the bound", `"stale_seconds": 75, "stale_bound_seconds": 60, "stale_stage": "lookup"`,
			"Store film is 1.2 min behind, and waits for a lookup (bound: 1.0 min)", 1,
		},
		{
			"unknown", `"stale_seconds": -1, "stale_bound_seconds": 60`,
			"New changes are being published, but the staleness of film is not known yet", 0,
		},
		{
			"inconclusive spot checks",
			`"stale_seconds": 30, "stale_bound_seconds": 60, "spot_checks": {"inconclusive": true}`,
			"New changes are being published, but spot checks have not confirmed the documents of film yet", 0,
		},
	} {
		status := api.Status{
			Pipelines: []api.Pipeline{{Name: "shop", State: "streaming", Tables: []string{"public.film"}}},
		}
		err := json.Unmarshal([]byte(`[{"name": "film", "state": "following", `+tt.fields+`}]`), &status.Stores)
		if err != nil {
			t.Fatal(err)
		}

		if got := health.Evaluate(diagnosistest.Status(status), time.Now()); got.Text != tt.want || len(got.Problems) != tt.problems {
			t.Errorf("%s: got %q with %d problems, want %q with %d",
				tt.name, got.Text, len(got.Problems), tt.want, tt.problems)
		}
	}
}
