package reporting

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestCatchUp_GivesStoreThatIsHoursBehindItsHeadline(t *testing.T) {
	now := time.Now()
	shop := config.Pipeline{Name: "shop"}
	shop.Backfill.Rate = 100
	s := New(registry.New(&config.Config{Pipelines: []config.Pipeline{shop}}, nil, nil), nil, nil)

	running := &record.Pass{Advanced: now, Rate: 100}
	running.Checked = 280_000
	running.OnlyMissing = true

	const strictWait = ". To speed it up: kafkasync store wait film --strict"
	for _, tt := range []struct {
		name   string
		stage  api.StaleStage
		passes record.Passes
		unsent int
		want   string
	}{
		{
			"a repair", api.StagePass,
			record.Passes{Current: running},
			0, "280,000 of about 1,000,000 documents done, about 2.0 h left",
		},
		{"a pass that has not begun", api.StagePass, record.Passes{}, 0, "due within 5.0 h"},
		{
			"a large lookup", api.StageDeferred,
			record.Passes{},
			360_000, "about 360,000 documents to go, about 1.0 h left",
		},
	} {
		one := api.Store{
			Name:              "film",
			Pipeline:          "shop",
			State:             api.StoreFollowing,
			StaleSeconds:      3 * 3600,
			StaleBoundSeconds: 8 * 3600,
			StaleStage:        tt.stage,
			Tables:            []api.StoreTable{{Deferred: &api.DeferredRows{Large: true, Unsent: tt.unsent}}},
		}
		s.addCatchUp(&one, &record.Record{Rows: 1_000_000, Live: &record.Generation{Passes: tt.passes}}, nil, now)

		status := api.Status{
			Pipelines: []api.Pipeline{{Name: "shop", State: "streaming", Tables: []string{"film"}}},
			Stores:    []api.Store{one},
		}
		got := health.Evaluate(&status, now)
		if !strings.HasPrefix(got.Text, "Store film is 3.0 h behind") ||
			!strings.HasSuffix(got.Text, tt.want+strictWait) || len(got.Problems) > 0 {
			t.Errorf("%s: got %+v, want %q and no problem", tt.name, got, tt.want)
		}
	}
}
