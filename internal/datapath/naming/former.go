package naming

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// A former name begins only with a run, because a source caches which tables and columns it must
// read. Its gap stands for the changes between the rename and that run.

// formerNames holds the names under which renamed tables are still published. It is immutable.
type formerNames struct {
	current map[string]string   // by former name
	ofTable map[string][]string // by current name, sorted
}

func newFormerNames(current map[string]string) *formerNames {
	f := &formerNames{current: current, ofTable: map[string][]string{}}
	for _, name := range slices.Sorted(maps.Keys(current)) {
		f.ofTable[current[name]] = append(f.ofTable[current[name]], name)
	}
	return f
}

// storedFormerNames returns the current name for each former name in a list of captured tables.
func storedFormerNames(covered []source.Coverage) map[string]string {
	current := map[string]string{}
	for _, c := range covered {
		if c.IsFormerName() {
			current[c.Table] = c.RenamedTo
		}
	}
	return current
}

// chooseFormerNames returns the former names of a new run. The caller holds k.mu.
func (k *Keeper) chooseFormerNames() map[string]string {
	covered := k.run.CapturedTables()
	renames := source.RenamesOf(covered)

	chosen := k.decided
	if chosen == nil {
		chosen = storedFormerNames(covered)
	}
	maps.DeleteFunc(chosen, func(name, table string) bool {
		return renames[name].RenamedTo == "" || !k.cfg.Router.CanKeepName(name, table)
	})
	return chosen
}

// storeFormerNames makes the list of captured tables show this run's former names.
func (k *Keeper) storeFormerNames(ctx context.Context) error {
	before := k.run.CapturedTables()
	after := slices.Clone(before)
	exists := existingTables(before)

	var gaps []source.Gap
	for i, c := range before {
		table, isKept := k.routed[c.Table]
		switch {
		case !isKept && c.IsFormerName():
			k.cfg.Logger.InfoContext(ctx, "a renamed table is no longer published under its former name", "table", c.RenamedTo, "former", c.Table)
			after[i] = c.WithDropState(source.DropSettled)

		case isKept && (!c.IsFormerName() || c.RenamedTo != table):
			k.cfg.Logger.InfoContext(ctx, "a renamed table is also published under its former name", "table", table, "former", c.Table)
			after[i] = c.WithDropState(source.DropRenamed)
			after[i].RenamedTo = table
			if exists[table] { // otherwise its capture begins with this run: see Review
				gaps = append(gaps, k.gapsOfRename(c.Table, table)...)
			}
		}
	}
	if slices.Equal(before, after) {
		return nil
	}

	if err := k.run.SaveCapturedTables(ctx, after, gaps); err != nil {
		return fmt.Errorf("storing the former names of tables: %w", err)
	}
	return nil
}

func isExisting(c source.Coverage) bool { return !c.IsDropped() }

func existingTables(covered []source.Coverage) map[string]bool {
	return slicesx.Set(source.TablesOf(slicesx.Filter(covered, isExisting)))
}

// gapsOfRename returns the gaps with which a former name begins. The pipeline adds those of the
// tables that it touches.
func (k *Keeper) gapsOfRename(name, table string) []source.Gap {
	gap := source.Gap{Table: name, To: k.run.Position(), Cause: "the table was renamed to " + table}
	gaps := []source.Gap{gap}

	// The touches of the name were lost too, and belong to the new name if both have one topic.
	if k.cfg.Router.NameOfTouched(name) == table && k.cfg.Router.IsNamedByTouch(name) {
		gap.Table = table
		gaps = append(gaps, gap)
	}
	return gaps
}

// Review implements pipeline.Names. A former name shares the gaps and the drop of its table.
func (k *Keeper) Review(stored, next []source.Coverage, gaps []source.Gap) ([]source.Coverage, []source.Gap) {
	k.changed.Store(true)
	if len(k.routed) == 0 {
		return next, gaps
	}

	next = withDropsOfFormerNames(stored, next, k.former.Load())

	// The run lasts a moment longer. If a table has taken a former name, the backfill for its gap
	// must read that table, and not the renamed one.
	former := newFormerNames(storedFormerNames(next))
	k.former.Store(former)

	var shared []source.Gap
	existed, exists := existingTables(stored), existingTables(next)
	for _, name := range slices.Sorted(maps.Keys(former.current)) {
		if table := former.current[name]; exists[table] && !existed[table] {
			shared = append(shared, k.gapsOfRename(name, table)...)
		}
	}

	for _, g := range gaps {
		for _, name := range slicesx.Filter(former.ofTable[g.Table], k.hasMessagesOrTouches) {
			g.Table = name
			shared = append(shared, g)
		}
	}
	return next, slices.Concat(gaps, shared)
}

// hasMessagesOrTouches reports whether a former name's gap would stand for anything. If it does not,
// no reader is known, and a routine repair would wait for ever.
func (k *Keeper) hasMessagesOrTouches(name string) bool {
	return !k.cfg.Router.IsUnpublishedTable(name) || len(k.cfg.Router.TablesRepublishedByChangeTo(name)) > 0
}

// withDropsOfFormerNames returns a copy of next in which the former names of dropped tables are
// dropped too. They keep RenamedTo, because a restore may bring the table back.
func withDropsOfFormerNames(stored, next []source.Coverage, current *formerNames) []source.Coverage {
	known := source.RenamesOf(stored)
	existed := existingTables(stored)

	drops := map[string]source.Drop{}
	for _, c := range next {
		if c.AwaitsTruncate() && existed[c.Table] {
			drops[c.Table] = c.Drop()
		}
	}

	return slicesx.Map(next, func(c source.Coverage) source.Coverage {
		drop, isDropped := drops[c.RenamedTo]
		switch {
		case !c.IsFormerName():
			return c
		case current.current[c.Table] == "": // the source has read the entry before the name ended
			return known[c.Table]
		case isDropped:
			return c.WithDrop(drop)
		}
		return c
	})
}

// CurrentName implements backfill.FormerNames.
func (k *Keeper) CurrentName(name string) string {
	if table, isFormer := k.former.Load().current[name]; isFormer {
		return table
	}
	return name
}

// HasFormerNames implements pipeline.Names.
func (k *Keeper) HasFormerNames(table string) bool { return len(k.former.Load().ofTable[table]) > 0 }

// tableCopies holds a table's description under its former names. The router caches its work by the
// address of a description.
type tableCopies struct {
	original *source.Table
	byName   map[string]*source.Table
}

// RepeatUnderFormerNames implements pipeline.Names.
func (k *Keeper) RepeatUnderFormerNames(b *source.Batch) {
	former := k.former.Load().ofTable
	hasFormer := func(c source.Change) bool { return len(former[c.Table.Name]) > 0 }
	if len(former) == 0 || !slices.ContainsFunc(b.Changes, hasFormer) {
		return
	}

	// Each copy follows its original, so that both names see the changes in commit order.
	originals := slices.Clone(b.Changes)
	b.Changes = b.Changes[:0]
	for _, c := range originals {
		b.Changes = append(b.Changes, c)

		table := c.Table
		for _, name := range former[table.Name] {
			c.Table = k.copyOf(table, name)
			b.Changes = append(b.Changes, c)
		}
	}
}

func (k *Keeper) copyOf(table *source.Table, name string) *source.Table {
	copies := k.copies[table.Name]
	if copies.original != table {
		copies = tableCopies{original: table, byName: map[string]*source.Table{}}
		k.copies[table.Name] = copies
	}

	if copies.byName[name] == nil {
		copies.byName[name] = table.Under(name)
	}
	return copies.byName[name]
}
