package capture

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// Problem is a Fault of a table or publication, and the id under which `kafkasync check` lists it.
type Problem struct {
	ID    string
	Fault *kafkasync.Fault
}

// uncapturableTables checks the tables in `found`, and returns an error for each table that cannot
// be captured, keyed by table name. p is nil if there is no publication yet.
//
// If several tables map to one Kafka topic, only one of them can be captured. A table that is
// already captured (listed in `before`) has priority, then the oldest table.
func (pb *Publisher) uncapturableTables(p *Publication, before []string, found []catalog.Table) map[string]error {
	fit, why := pb.filterPublishableTables(p, found)

	slices.SortFunc(fit, func(a, b catalog.Table) int { return cmp.Compare(a.OID, b.OID) })
	maps.Copy(why, pb.selector.TablesWithUnusableTopic(slices.Concat(before, catalog.Names(fit))))
	return why
}

// filterPublishableTables returns the tables that can be published, and a map from the name of
// every other table to the reason. It does not check whether two tables need the same Kafka topic.
// p is nil if there is no publication yet.
func (pb *Publisher) filterPublishableTables(p *Publication, found []catalog.Table) (fit []catalog.Table, why map[string]error) {
	p = cmp.Or(p, &Publication{Name: pb.Name})
	why = map[string]error{}

	for i := range found {
		t := &found[i]
		err := pb.requirePublishable(p, t)
		if err == nil {
			err = pb.requireNoPublicationFilters(p, found[i:i+1])
		}

		if err != nil {
			why[t.Name] = err
			continue
		}
		fit = append(fit, *t)
	}
	return fit, why
}

// tablesWithAssignedTopics returns the names of the captured tables. These tables keep their Kafka
// topics if a new table maps to the same topic. A dropped table is omitted, unless a table with its
// name exists again.
func tablesWithAssignedTopics(captured []source.Coverage, tableExists func(name string) bool) []string {
	names := make([]string, 0, len(captured))
	for _, c := range captured {
		if !c.IsDropped() || tableExists(c.Table) {
			names = append(names, c.Table)
		}
	}
	return names
}

// requirePublishable returns an error if adding the table to the publication would make the
// application's UPDATE and DELETE fail, or if the WAL would lack data that the config requires.
func (pb *Publisher) requirePublishable(p *Publication, t *catalog.Table) error {
	if found := pb.TableProblems(p, t); len(found) > 0 {
		return found[0].Fault
	}
	return nil
}

// requireNoPublicationFilters rejects a publication that hides rows or columns of the tables.
func (pb *Publisher) requireNoPublicationFilters(p *Publication, found []catalog.Table) error {
	var errs []error
	for i := range found {
		for _, hidden := range pb.CheckPublicationFilters(p, &found[i]) {
			errs = append(errs, hidden.Fault)
		}
	}
	return errors.Join(errs...)
}

// TableProblems returns the reasons why a table's changes cannot be published. It does not check
// the publication's row filters and column lists.
func (pb *Publisher) TableProblems(p *Publication, t *catalog.Table) (found []Problem) {
	add := func(id string, kind kafkasync.FaultKind, h catalog.Relation, why string, fix faults.Fix) {
		what := t.Name + " cannot be published"
		if h.OID != t.OID {
			what += " because of its partition " + h.Name
		}
		found = append(found, Problem{id, fix.ToRetryableFault(what + ": " + why).WithKind(kind)})
	}

	if t.Distributed {
		add(finding.TableKind, faultkind.Distributed, t.Relation, "it is a Citus table, whose changes are logged for its shards",
			faults.AdviseSkipping(pb.selector, t.Name, "make it an ordinary table with Citus's undistribute_table"))
		return found
	}

	keyless := missingKeyFault(pb.selector, t)
	heaps := t.LeafPartitionsOrSelf()
	for _, h := range heaps {
		if h.Persistence == 'u' {
			add(finding.TableKind, faultkind.Unlogged, h, "it is an unlogged table", adviseLogging(pb.selector, t, h))
		}

		// The advice for a missing key covers the replica identity, but skipping a table that is
		// published already would leave its updates failing.
		isCovered := keyless != nil && (keyless.SQL != "" || !p.IncludesTable(t))
		if why := h.ReplicaIdentityProblem(); why != "" && !isCovered {
			add(finding.ReplicaIdentity, faultkind.NoIdentity, h,
				"adding it to the publication would make its UPDATE and DELETE statements fail, because "+why, p.adviseHowToUnblockUpdates(h))
		}
	}

	if keyless != nil {
		return append(found, Problem{finding.RuleColumns, keyless})
	}

	primary := t.DefaultKey(pb.selector)
	wanted, err := t.WantedColumns(pb.selector)
	if err != nil {
		return append(found, Problem{finding.RuleColumns, invalidTableRuleFault(t, err)})
	}

	identifying := pgoutput.ColumnsNeededFromOldRow(pb.selector.Key(t.Name, primary), primary, wanted)
	for _, h := range heaps {
		missing := slicesx.WithoutFunc(identifying, h.InReplicaIdentity)
		switch {
		case h.ReplicaIdentityProblem() != "":
		case len(missing) > 0:
			// Without the old values of these columns, consumers would silently keep a deleted row,
			// or a row under its old key.
			add(finding.IdentityKey, faultkind.NarrowIdentity, h, "its replica identity lacks "+strings.Join(missing, ", "),
				h.AdviseReplicaIdentity(identifying))
		// pgoutput sends a partition's old row according to the root's replica identity. If that is
		// FULL, columns that the partition does not log arrive as NULL.
		case t.Identity == 'f' && slices.ContainsFunc(wanted, func(name string) bool { return !h.InReplicaIdentity(name) }):
			add(finding.IdentityKey, faultkind.NarrowIdentity, h, "the partition's replica identity has fewer columns than the parent table's",
				h.AdviseReplicaIdentity(wanted))
		}
	}
	return found
}

// invalidTableRuleFault returns the Fault for a config rule that does not match its table's
// definition, such as a rule that names a missing column.
func invalidTableRuleFault(t *catalog.Table, err error) *kafkasync.Fault {
	fault := faults.NewRetryableFault(err.Error(), fmt.Sprintf("correct the rule for %s; the table's columns are %s", t.Name, strings.Join(t.ColumnNames(), ", ")))
	if known, ok := errors.AsType[*kafkasync.Fault](err); ok {
		fault.Kind = known.Kind
		fault.What = known.What
		fault.WithFix(cmp.Or(known.FixSteps(), fault.FixSteps()))
	}
	return fault
}

// CheckPublicationFilters returns the problems of a publication that filters out the table, or rows
// or columns that the table's config rule needs.
func (pb *Publisher) CheckPublicationFilters(p *Publication, t *catalog.Table) (found []Problem) {
	if p.excludes(t.OID) {
		what := fmt.Sprintf("publication %s excludes %s", p.Name, t.Name)
		return []Problem{{finding.PublishedTables, p.adviseEndingExclusion(t).ToRetryableFault(what).WithKind(faultkind.Excluded)}}
	}

	m := p.member(t.OID)
	unfilter := removePublicationFiltersSQL(p.Name, t)

	if m != nil && m.Filter != "" {
		found = append(found, Problem{finding.PublicationFilters, new(kafkasync.Fault{
			Class: kafkasync.Wait, Kind: faultkind.FilteredRows,
			What: fmt.Sprintf("publication %s includes only the rows of %s that match %s", p.Name, t.Name, m.Filter),
			Risk: "changes of other rows are not published", SQL: unfilter,
		}).WithFix(step.SQL(unfilter))})
	}

	hidden := p.omittedColumns(t, requiredColumns(t, pb.selector))
	if len(hidden) == 0 {
		return found
	}
	return append(found, p.omittedColumnsProblem(t, hidden, "key and payload", "the table's messages lack part of their key or payload"))
}

// omittedColumnsProblem returns the problem of columns that the server would not send, although
// some settings of the table's rule name them.
func (p *Publication) omittedColumnsProblem(t *catalog.Table, hidden []string, settings, risk string) Problem {
	m := p.member(t.OID)
	unfilter := removePublicationFiltersSQL(p.Name, t)

	columns := strings.Join(hidden, ", ")
	fault := new(kafkasync.Fault{
		Class: kafkasync.Wait, Kind: faultkind.FilteredColumns,
		What: fmt.Sprintf("publication %s omits required columns of %s (%s)", p.Name, t.Name, columns),
		Risk: risk, SQL: unfilter,
	}).WithFix(step.SQL(unfilter))
	if m != nil && m.Columns != nil {
		return Problem{finding.PublicationFilters, fault}
	}

	// There is no column list, so the omitted columns must be generated columns.
	fault.Kind = faultkind.GeneratedColumns
	fault.What = fmt.Sprintf("logical decoding does not send generated columns of %s (%s)", t.Name, columns)
	fault.Fix = fmt.Sprintf("remove %s from the %s settings in the rule for %s", quote.Names(hidden), settings, quote.Name(t.Name))
	fault.SQL = ""
	if p.Server >= 180000 && !slices.ContainsFunc(t.Columns, func(a catalog.Column) bool { return a.Generated == 'v' && slices.Contains(hidden, a.Name) }) {
		fault.WithFix(step.SQL(PublishGeneratedColumnsSQL(p.Name)))
	}
	return Problem{finding.WALColumns, fault}
}

// requiredColumns returns the columns that the publication must send: the columns in the table's
// config rule, and those of the replica identity. Without the latter, the application's UPDATE and
// DELETE fail. Generated columns of the replica identity are left out, because
// ReplicaIdentityProblem reports them.
func requiredColumns(t *catalog.Table, sel source.Selector) []string {
	columns, err := t.WantedColumns(sel)
	if err != nil {
		columns = nil // TableProblems reports the error
	}

	identity := t.IdentityColumns()
	for _, a := range t.Columns {
		if a.Generated == 0 && slices.Contains(identity, a.Name) && !slices.Contains(columns, a.Name) {
			columns = append(columns, a.Name)
		}
	}
	return columns
}

// omittedColumns returns the subset of columns that the server would not send.
func (p *Publication) omittedColumns(t *catalog.Table, columns []string) []string {
	m := p.member(t.OID)
	var hidden []string

	for _, a := range t.Columns {
		sent := a.Generated == 0 || a.Generated == 's' && p.Generated
		if m != nil && m.Columns != nil {
			sent = slices.Contains(m.Columns, a.Name)
		}

		if !sent && slices.Contains(columns, a.Name) {
			hidden = append(hidden, a.Name)
		}
	}
	return hidden
}

// AllowPublishedGeneratedColumns corrects catalog.Relation.Unsent for the given tables and their
// partitions. That field warns that a generated column of the replica identity may not be
// published. It is cleared if publication p does send those columns. p may be nil.
func (p *Publication) AllowPublishedGeneratedColumns(found []catalog.Table) {
	for i := range found {
		t := &found[i]
		p.allowGeneratedColumnsOfTable(t.OID, &t.Relation)
		for j := range t.Leaves {
			p.allowGeneratedColumnsOfTable(t.OID, &t.Leaves[j])
		}
	}
}

func (p *Publication) allowGeneratedColumnsOfTable(rootTableOID uint32, h *catalog.Relation) {
	if p == nil {
		return
	}

	sent := h.Unsent == 's' && p.Generated
	if m, x := p.member(rootTableOID), h.ReplicaIdentityIndex(); m != nil && m.Columns != nil {
		// A column list overrides publish_generated_columns, and is incompatible with REPLICA
		// IDENTITY FULL.
		sent = x != nil && slicesx.ContainsAll(m.Columns, x.Columns)
	}

	if sent {
		h.Unsent = 0
	}
}
