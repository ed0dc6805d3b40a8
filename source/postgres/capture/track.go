package capture

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// TrackingFault returns why the WAL does not show each change of a table's tracked columns, or nil.
// p is nil if the publication does not exist yet.
func (pb *Publisher) TrackingFault(p *Publication, t *catalog.Table) *kafkasync.Fault {
	tracked := pb.selector.TrackedColumns(t.Name)
	if len(tracked) == 0 {
		return nil
	}
	if fault := source.MissingTrackedColumnsFault(pb.selector, t.Name, t.ColumnNames()); fault != nil {
		return fault
	}

	p = cmp.Or(p, &Publication{Name: pb.Name})
	if hidden := p.omittedColumns(t, tracked); len(hidden) > 0 {
		return p.omittedColumnsProblem(t, hidden, "track", source.RiskOfUntracked).Fault
	}

	missing := slicesx.Without(tracked, t.IdentityColumns()...)
	if len(missing) == 0 {
		return nil
	}

	fault := pb.adviseLoggingOldValues(t, tracked).ToRetryableFault(
		fmt.Sprintf("the replica identity of %s lacks the tracked column %s", t.Name, quote.Names(missing)))
	fault.Risk = source.RiskOfUntracked
	return fault.WithKind(faultkind.UnloggedOldValues)
}

// adviseLoggingOldValues returns the cheapest statements that log the old values of some columns,
// and still serve the rest of the table's rule.
func (pb *Publisher) adviseLoggingOldValues(t *catalog.Table, tracked []string) faults.Fix {
	// The replica identity index stands in for a missing primary key, so the key would change too.
	if len(t.PrimaryKey()) == 0 && source.NeedsDefaultKey(pb.selector, t.Name) {
		return faults.Fix{Text: step.Prose("give " + quote.Name(t.Name) + " a primary key, or list its key columns under key: in its rule; " +
			"then run kafkasync check again")}
	}

	needed := slicesx.Distinct(slices.Concat(t.MessageKey(pb.selector), t.PrimaryKey(), pb.selector.ColumnsReferencingParents(t.Name), tracked))
	comparesRows := len(pb.selector.IgnoredColumns(t.Name, t.DefaultKey(pb.selector)))+len(pb.selector.ColumnsNeedingOldValue(t.Name)) > 0
	if fix := t.AdviseIdentityIndex(needed); fix.SQL != "" && (!comparesRows || t.UnsentIfFull) {
		return fix
	}

	var fixes []faults.Fix
	for _, h := range t.LeafPartitionsOrSelf() {
		switch {
		case slicesx.All(tracked, h.InReplicaIdentity):
		case comparesRows && !h.UnsentIfFull:
			fixes = append(fixes, h.AdviseReplicaIdentityFull())
		default:
			fixes = append(fixes, h.AdviseReplicaIdentity(needed))
		}
	}
	if len(fixes) == 1 || fixes[0].SQL == "" {
		return fixes[0]
	}

	statements := slicesx.Map(fixes, func(f faults.Fix) string { return f.SQL })
	return faults.SQLFix(server.JoinStatements(statements), " -- each new partition needs the same")
}
