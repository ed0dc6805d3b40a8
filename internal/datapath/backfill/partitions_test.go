package backfill_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// partitionedSource gives a simulation partitions. The partition n has only the row n.
type partitionedSource struct {
	*simulation

	scanTime time.Duration // of each read; 0 if the partitions can be read alone
	refusal  error
}

func (s partitionedSource) Read(context.Context) (source.Reader, error) {
	return partitionReader{reader{s.simulation}, s}, nil
}

func (s partitionedSource) configure(c *backfill.Config) { c.Source = s }

type partitionReader struct {
	reader

	source partitionedSource
}

func (r partitionReader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	if page.Partitions.IsZero() {
		return r.reader.Next(ctx, page, b)
	}
	advance(r.source.scanTime)

	b.Reset()
	for _, id := range page.Partitions.Arrived {
		b.Changes = append(b.Changes, r.row(page.Table, int64(id)))
	}
	for _, id := range page.Partitions.Departed {
		row := r.row(page.Table, int64(id))
		b.Changes = append(b.Changes, source.Change{Table: row.Table, Op: kafkasync.Deleted, Old: row.New})
	}

	progress := source.Progress{Read: len(b.Changes), Took: r.source.scanTime, Scanned: r.source.scanTime > 0}
	return progress, r.source.refusal
}

func (s *simulation) queuePartitions(t *testing.T, table string, p source.Partitions) {
	t.Helper()
	if err := backfill.QueuePartitions(t.Context(), s, table, p); err != nil {
		t.Fatal(err)
	}
}

func TestPartitions_WaitingOnesAreMergedAndSentWithoutSweep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(100)
		w.queuePartitions(t, items, source.Partitions{Arrived: []uint32{7}})
		w.queuePartitions(t, items, source.Partitions{Arrived: []uint32{5, 7}, Departed: []uint32{200}})
		if all := w.View().Backfills; len(all) != 1 {
			t.Errorf("got %+v, want one backfill", all)
		}

		end := w.run(t, partitionedSource{simulation: w}.configure)
		defer end()
		w.waitFor(t, time.Second, "the backfill has ended", func() bool { return len(w.view.Backfills) == 0 })

		var got []string
		for _, m := range w.messages {
			got = append(got, string(m.Op)+string(m.Key))
		}
		if want := []string{"u5", "u7", "d200"}; !slices.Equal(got, want) || w.swept > 0 {
			t.Errorf("got %q and %d sweeps, want only %q", got, w.swept, want)
		}
	})
}

func TestPartitions_DoNotJoinTouchOfWholeTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		w.queuePartitions(t, items, source.Partitions{Departed: []uint32{200}})
		w.touch(t, "")

		end := w.run(t, partitionedSource{simulation: w}.configure)
		defer end()
		w.waitFor(t, time.Second, "both backfills have ended", func() bool { return len(w.view.Backfills) == 0 })

		if got := w.publishedCount(); got != 4 {
			t.Errorf("got %d messages, want three rows and one delete", got)
		}
	})
}

func TestPartitions_ScanOfWholeTableStartsCooldown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		end := w.run(t, partitionedSource{simulation: w, scanTime: 4 * time.Second}.configure)
		defer end()

		w.queuePartitions(t, items, source.Partitions{Arrived: []uint32{1}})
		w.waitFor(t, time.Minute, "the first partition is sent", func() bool { return len(w.view.Backfills) == 0 })

		w.queuePartitions(t, items, source.Partitions{Arrived: []uint32{2}})
		advance(35 * time.Second)
		if got := w.publishedCount(); got != 1 {
			t.Errorf("got %d messages during the cooldown, want 1", got)
		}

		w.waitFor(t, 15*time.Second, "the second partition is sent", func() bool { return len(w.messages) == 2 })
	})
}

func TestPartitions_OfJoinTableTouchItsParents(t *testing.T) {
	cases := map[string]struct {
		refusal error
		want    int
	}{
		"only the parents of its rows": {want: 1},
		"all, if it cannot be read":    {refusal: &kafkasync.Fault{Class: kafkasync.Wait, What: "no index"}, want: 3},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				touch := route.TouchRule{Table: items, Columns: []route.Column{{Name: "id", Source: "id"}}}
				router, err := route.New("shop",
					[]route.Rule{{Match: lines, Unpublished: true, Touches: []route.TouchRule{touch}}, {Match: items}},
					route.Encoding{})
				if err != nil {
					t.Fatal(err)
				}

				forms := map[string]source.TextFormat{"id": source.FormInt}
				router.SetTableDefinitions(map[string]source.Description{
					items: {Definition: source.Definition{Columns: []string{"id"}, PrimaryKey: []string{"id"}}, Forms: forms},
					lines: {Definition: source.Definition{Columns: []string{"id"}, PrimaryKey: []string{"id"}}, Forms: forms},
				})

				w := newSimulation(3)
				w.queuePartitions(t, lines, source.Partitions{Arrived: []uint32{2}})
				end := w.run(t, func(cfg *backfill.Config) {
					cfg.Source = partitionedSource{simulation: w, refusal: c.refusal}
					cfg.Router = router
				})
				defer end()
				w.waitFor(t, time.Minute, "all backfills have ended", func() bool { return len(w.view.Backfills) == 0 })

				ofOtherTable := func(m kafkasync.Message) bool { return m.Table != items }
				if len(w.messages) != c.want || slices.ContainsFunc(w.messages, ofOtherTable) {
					t.Errorf("got %+v, want %d messages of %s", w.messages, c.want, items)
				}
			})
		})
	}
}
