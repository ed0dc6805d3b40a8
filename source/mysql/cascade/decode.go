package cascade

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// The stream decodes only the published columns of captured tables. Following a cascade also needs
// the columns of foreign keys, and the rows of parents that are not captured. So the row events of
// the graph's tables are decoded a second time, with a layout that is cached until the table map
// event changes.

// TableMap stands for the table map events that differ at most in their table id.
type TableMap struct {
	Name    string
	TableID uint64 // of the latest one
	Parse   func() (*replication.TableMapEvent, error)
}

// decoder decodes the rows that follow a TableMap, or knows why it cannot.
type decoder struct {
	of          *TableMap
	description *history.Description // nil if there is none
	madeAt      time.Time

	layout *rows.Layout
	err    error
}

// describePause is how long a table goes without a description, if the server could not be asked.
const describePause = time.Second

func (d *decoder) covers(m *TableMap) bool {
	switch {
	case d == nil || d.of != m:
		return false
	case d.description == nil:
		return time.Since(d.madeAt) < describePause
	}
	return d.description.Covers(m.TableID)
}

func (f *Follower) decode(ctx context.Context, t *table, m *TableMap, kind replication.EventType, body []byte, each func(old, now row)) error {
	if !t.decoder.covers(m) {
		d := &decoder{of: m}
		d.err = d.build(ctx, t, f.History)
		d.madeAt = time.Now()
		t.decoder = d
	}
	if t.decoder.err != nil {
		return t.decoder.err
	}

	return t.decoder.layout.DecodeRows(kind, body, func(old, now []source.Value) error {
		each(old, now)
		return nil
	})
}

func (d *decoder) build(ctx context.Context, t *table, h History) error {
	switch {
	case t.entry.table == nil:
		return fmt.Errorf("the columns of %s are unknown", t.name)
	case t.isVersioned():
		return fmt.Errorf("%s is system-versioned", t.name)
	}

	event, err := d.of.Parse()
	if err != nil {
		return err
	}
	event.TableID = d.of.TableID

	wanted := slicesx.Map(t.columns, func(c catalog.Column) string { return c.Name })
	if d.description, err = h.Describe(ctx, t.name, event, wanted...); err != nil {
		return err
	}
	if d.description.Mismatch != nil {
		return d.description.Mismatch
	}

	logged := d.description.Info.Definition().Columns
	ordinals := slicesx.Map(wanted, func(name string) int { return slices.Index(logged, name) })
	if slices.ContainsFunc(t.needed, func(slot int) bool { return ordinals[slot] < 0 }) {
		return errOlderSchema
	}

	d.layout, err = rows.NewLayout(event, d.description.Info, ordinals)
	return err
}
