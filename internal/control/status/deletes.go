package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/drop"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// maxSingleDrops is how many dropped tables with one reason are still decided one by one.
const maxSingleDrops = 20

// addWithheldByStores adds the deletes that the stores' own guards withhold.
func addWithheldByStores(status *api.Status) {
	for i := range status.Stores {
		s := &status.Stores[i]
		for j := range s.Conditions {
			if d, asks := s.WithheldBy(&s.Conditions[j]); asks {
				status.WithheldDeletes = append(status.WithheldDeletes, d)
			}
		}
	}
}

// withheldSweeps returns an entry for each table that has shrunk.
func withheldSweeps(pipeline string, view *backfill.View) []api.WithheldDeletes {
	return slicesx.Map(view.Losses(), func(loss backfill.Loss) api.WithheldDeletes {
		return api.WithheldDeletes{
			Kind:     api.DeletesOfSweep,
			Pipeline: pipeline,
			Tables:   []string{loss.Table},
			Deletes:  loss.Had - loss.Left,
			Of:       loss.Had,
			Why:      "more than half of the table's rows have vanished, and kafkasync has not seen their deletes, as after a failed restore",
		}.WithID(slicesx.Map(loss.Gaps, func(g source.Gap) string { return string(g.From) })...)
	})
}

// withheldTruncates returns the dropped tables whose truncate is not sent by itself.
func withheldTruncates(m *supervisor.Pipeline, dropped []source.Coverage, now time.Time) (all []api.WithheldDeletes) {
	heldState := func(c *source.Coverage) (source.DropState, bool) {
		d := c.Drop()
		isOnItsWay := d.State == source.DropApproved || d.State == source.DropDue && now.Before(d.At.Add(drop.Wait+overdueAfter))
		return d.State, !isOnItsWay
	}

	for _, group := range slicesx.GroupBy(dropped, heldState) {
		slices.SortFunc(group, func(a, b *source.Coverage) int { return strings.Compare(a.Table, b.Table) })

		size := 1
		if len(group) > maxSingleDrops {
			size = len(group)
		}
		for tables := range slices.Chunk(group, size) {
			all = append(all, describeTruncates(m, tables))
		}
	}
	return all
}

func describeTruncates(m *supervisor.Pipeline, tables []*source.Coverage) api.WithheldDeletes {
	why, remedy := whyTruncateIsHeld(tables[0].Drop().State)
	if remedy != "" {
		why += "; before you approve, " + remedy
	}

	rows := countRows(m, tables)
	return api.WithheldDeletes{
		Kind:     api.DeletesOfDrop,
		Pipeline: m.Name,
		Tables:   slicesx.Map(tables, func(c *source.Coverage) string { return c.Table }),
		Deletes:  rows,
		Of:       rows,
		Why:      why,
	}.WithID(slicesx.Map(tables, func(c *source.Coverage) string { return fmt.Sprint(c.DropTime) })...)
}

// countRows returns how many rows some tables had; -1 if that is not known for all of them.
func countRows(m *supervisor.Pipeline, tables []*source.Coverage) (rows int64) {
	if m.Outlet == nil {
		return -1
	}
	out := m.Outlet.Load()
	if out == nil {
		return -1
	}

	for _, c := range tables {
		count := out.RowCount(c.Table)
		if !count.Measured {
			return -1
		}
		rows += count.Rows
	}
	return rows
}
