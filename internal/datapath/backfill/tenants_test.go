package backfill_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestTenants_SharePages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tenants = 600
		w := newSimulation(0)
		w.view.Covered = nil
		w.readTime = func(int) time.Duration { return 200 * time.Microsecond }

		// Tenants have up to four rows, but every hundredth fills several pages.
		var want []string
		for i := range tenants {
			table := fmt.Sprintf("tenant_%03d.items", i)
			w.view.Covered = append(w.view.Covered, source.Coverage{Table: table})

			rows := i % 5
			if i%100 == 99 {
				rows = 10_000
			}
			for range rows {
				id := int64(len(want) + 1)
				w.tables[table] = append(w.tables[table], id)
				want = append(want, fmt.Sprint(table, " ", id))
			}
		}

		router, err := route.New("shop", []route.Rule{{Match: "tenant_*.items", Topic: "items"}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}
		all := backfill.Backfill{
			Table: "tenant_*.items", Tenants: &source.Tenants{Match: "tenant_*"},
			Kind: backfill.Load, State: backfill.Running,
		}
		if _, err := w.Save(t.Context(), all, nil); err != nil {
			t.Fatal(err)
		}

		end := w.run(t, func(c *backfill.Config) { c.Router = router })
		defer end()
		w.waitFor(t, time.Minute, "the backfill", func() bool { return w.view.Backfills[0].State == backfill.Done })
		end()

		var got []string
		for _, m := range w.messages {
			if m.Sweep == 0 {
				got = append(got, fmt.Sprintf("%s %s", m.Table, m.Key))
			}
		}
		got = got[:min(len(got), len(want))]
		if !slices.Equal(got, want) { // the sweep's row may follow
			t.Errorf("got %d rows, want each of %d once and in order", len(got), len(want))
		}
		if w.calls > tenants/10 {
			t.Errorf("got %d calls of Publish for %d tenants, want at most a tenth of that", w.calls, tenants)
		}
	})
}
