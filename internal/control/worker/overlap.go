package worker

import (
	"cmp"
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
)

// DiagnoseTargetOverlap returns a warning if another store can use the same keys, tables or aliases
// as this one.
func (s *Store) DiagnoseTargetOverlap(ctx context.Context) (found []kafkasync.Finding) {
	s.learnKeyColumns(ctx)

	for _, w := range s.overlapWarnings() {
		found = append(found, finding.Warning(finding.TargetOverlap, w.What, w.Risk, w.Fix))
	}
	return found
}

// learnKeyColumns asks the database for the types of the key, if they decide which names the target
// uses. With integer keys, the Redis prefixes t1 and t12 collide, but shop: and shop:tags: do not.
func (s *Store) learnKeyColumns(ctx context.Context) {
	if !s.footprint.DependsOnIDs() {
		return
	}

	// ValidateQuery reports an error.
	exact := source.Query{Table: s.Table, SQL: s.Query, Tenants: s.Tenants, Exact: true}
	if columns, err := s.Loader.ResultColumns(ctx, exact); err == nil {
		s.columns.Store(&columns)
	}
}

// overlapWarnings compares the store with the stores that are open now, so that its result follows
// a reload that leaves this store running. It contacts no server.
func (s *Store) overlapWarnings() []kafkasync.Fault {
	overlaps := map[string]string{} // by the other store's name
	names := []string{s.Name}
	for key := range s.set.open.Range {
		other, _ := key.(*Store)
		if other.Name == s.Name {
			continue
		}

		if what := s.footprint.Overlap(&other.footprint, *s.columns.Load()); what != "" {
			overlaps[other.Name] = what
			names = append(names, other.Name)
		}
	}
	if len(overlaps) == 0 {
		return nil
	}

	// All stores with the same target get the same text, which the status shows only once.
	example := overlaps[slices.Min(names[1:])]
	slices.Sort(names)

	const generalFix = "give each store its own index, table, prefix or stream, " +
		"and list no store's index as an alias in another's settings file"

	return []kafkasync.Fault{{
		What: "the targets of the stores " + human.ListUpTo(names, 5) + " overlap: they can use " + example,
		Risk: "one store can overwrite or delete another's documents, and applications can get the wrong store's documents",
		Fix:  cmp.Or(targets.Named(s.Store.Target.Kind).OverlapFix, generalFix),
	}}
}
