package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestStatus_WarnsIfStreamMayHaveMissedDeletes(t *testing.T) {
	began := time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC)
	gap := []api.Repair{{Pipeline: "shop", Table: "public.t"}}
	elsewhere := []api.Repair{{Pipeline: "shop", Table: "public.other"}}

	for name, test := range map[string]struct {
		queue   bool
		why     string
		repairs []api.Repair
		after   time.Duration
		want    string
	}{
		"a first fill": {queue: true, repairs: elsewhere},
		"a gap":        {queue: true, repairs: gap, after: 99 * time.Hour, want: "public.t had a gap"},
		"a new fill": {
			queue: true, why: "of a loss", after: time.Hour, want: "at 2026-11-21 10:30 UTC, because of a loss",
		},
		"a day after it":      {queue: true, why: "of a loss", after: 25 * time.Hour},
		"a store that sweeps": {why: "of a loss", repairs: gap},
	} {
		gen := &record.Generation{
			Name:       "20261121-103000",
			Why:        test.why,
			Definition: record.Definition{Pipeline: "shop", Table: "public.t", Queue: test.queue},
		}
		got := missedDeletes(&Facts{
			Record: &record.Record{Live: gen}, Repairs: test.repairs, Now: began.Add(test.after),
		})
		if (len(got) == 0) != (test.want == "") || !strings.Contains(fmt.Sprint(got), test.want) {
			t.Errorf("%s: got %v, want %q", name, got, test.want)
		}
	}
}
