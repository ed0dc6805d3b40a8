package backfill_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/source"
)

// runIDs runs a backfill of ids on a table whose only row, and so the only match, is 1.
func runIDs(t *testing.T, consumer string, ids ...string) (*simulation, backfill.Backfill) {
	t.Helper()
	w := newSimulation(1)
	w.view.Gaps = []source.Gap{gap(items)}

	order := backfill.Backfill{Table: items, IDs: ids, For: consumer, Kind: backfill.NamedIDs, State: backfill.Running}
	if _, err := w.Save(t.Context(), order, nil); err != nil {
		t.Fatal(err)
	}

	defer w.run(t, func(c *backfill.Config) { c.Mode = backfill.Off })()
	w.waitFor(t, time.Minute, "the backfill has ended", func() bool { return w.view.Backfills[0].State != backfill.Running })
	return w, w.View().Backfills[0]
}

func TestIDs_ArePublishedWhetherOrNotTheirRowsExist(t *testing.T) {
	for _, consumer := range []string{"", "indexer"} {
		synctest.Test(t, func(t *testing.T) {
			w, ended := runIDs(t, consumer, "404", "1", "405")

			var got []string
			for _, m := range w.messages {
				got = append(got, fmt.Sprintf("%s %s for %q, sweep %d", m.Op, m.Key, m.For, m.Sweep))
			}
			rest := fmt.Sprintf(" for %q, sweep 0", consumer)
			if want := []string{"r 1" + rest, "r 404" + rest, "r 405" + rest}; !slices.Equal(got, want) {
				t.Fatalf("got %q, want %q", got, want)
			}

			if a, b := w.messages[1].Seq, w.messages[2].Seq; a <= ended.Since || b <= a || b >= w.messages[0].Seq {
				t.Errorf("got the numbers %d and %d for the missing ids, want new ones from before the read", a, b)
			}
			if ended.State != backfill.Done || ended.Rows != 3 || ended.HasResentTable() || len(w.closed) > 0 {
				t.Errorf("got %+v and the closed gaps %v, want 3 rows done, which repair no gap", ended, w.closed)
			}
		})
	}
}

func TestIDs_InvalidOneFailsBackfillBeforeAnyMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ended := runIDs(t, "", "1", "teapot")
		if ended.State != backfill.Failed || !strings.Contains(ended.Error, `"teapot" is not an id`) || len(w.messages) > 0 {
			t.Errorf("got %+v and %d messages, want a failure that names the id, and none", ended, len(w.messages))
		}
	})
}
