package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// TablesToPublishAtFirstStart returns the configured tables that can be published at the first
// start. A table that cannot be published yet is reported when the stream opens, and is added
// later.
//
// The function fails if no table can be published. It also fails if the config file names a table
// that does not exist, which is usually a typo. That check is skipped if the pipeline has captured
// tables before, because the table may have been dropped since.
func (pb *Publisher) TablesToPublishAtFirstStart(ctx context.Context, conn *pgx.Conn, covered []source.Coverage) ([]catalog.Table, error) {
	if _, err := pb.FollowFamilies(ctx, conn); err != nil {
		return nil, err
	}

	all, found, err := catalog.List(ctx, conn, pb.selector.Captures)
	if err != nil {
		return nil, err
	}

	p, err := pb.Find(ctx, conn)
	if err != nil {
		return nil, err
	}
	found = pb.WithoutExtensionTables(p, found)

	var errs []error
	if len(covered) == 0 {
		unmatched, err := pb.FindMissingConfiguredTables(ctx, conn, all)
		if err != nil {
			return nil, err
		}
		for _, u := range unmatched {
			errs = append(errs, u.Fault)
		}
	}
	if len(found) == 0 && len(errs) == 0 {
		return nil, pb.NoMatchingTablesFault()
	}

	p.AllowPublishedGeneratedColumns(found)

	exists := func(name string) bool { return slices.Contains(all, name) }
	uncapturable := pb.uncapturableTables(p, tablesWithAssignedTopics(covered, exists), found)
	fit := slicesx.Filter(found, func(t catalog.Table) bool { return uncapturable[t.Name] == nil })

	if len(fit) == 0 {
		for i := range found {
			errs = append(errs, uncapturable[found[i].Name])
		}
	}
	return fit, errors.Join(errs...)
}

// NoMatchingTablesFault returns the Fault for a config file whose rules match no table.
func (pb *Publisher) NoMatchingTablesFault() error {
	return faults.NewRetryableFault(fmt.Sprintf("no table of database %s matches a rule in the config file", pb.database),
		"correct pipelines[].tables[].match, or create the table")
}

// FindMissingConfiguredTables returns a problem for each table that the config file names without
// wildcards, but that is not among the given tables of the database.
func (pb *Publisher) FindMissingConfiguredTables(ctx context.Context, conn *pgx.Conn, names []string) (found []Problem, err error) {
	for _, name := range pb.selector.MissingNamedTables(names) {
		kind, root, err := describeRelation(ctx, conn, name)
		switch {
		case err != nil:
			return nil, err
		case root != "":
			fault := faults.NewRetryableFault(fmt.Sprintf("%s is a partition of %s, "+
				"but a rule must match the parent table", name, root),
				"change the rule to "+source.MatchOf(root))
			found = append(found, Problem{finding.CapturedTables, fault})
		case kind != "":
			fault := faults.NewRetryableFault(fmt.Sprintf("%s is %s, but only regular and partitioned tables can be captured", name, kind),
				"capture the underlying tables instead, or remove the rule from the config file")
			found = append(found, Problem{finding.TableKind, fault})
		default:
			fault := faults.NewRetryableFault(fmt.Sprintf("there is no table %s in database %s", name, pb.database),
				findings.MissingTableAdvice(name, names, fmt.Sprintf("create %s, or remove the rule from the config file", name)))
			found = append(found, Problem{finding.CapturedTables, fault})
		}
	}
	return found, nil
}

const describeRelationSQL = `SELECT CASE c.relkind WHEN 'v' THEN 'a view' WHEN 'm' THEN 'a materialized view'
		WHEN 'f' THEN 'a foreign table' WHEN 'S' THEN 'a sequence' ELSE '' END,
		coalesce(rn.nspname, ''), coalesce(r.relname, '')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	LEFT JOIN pg_class r ON c.relispartition AND r.oid = pg_partition_root(c.oid) AND r.relkind = 'p'
	LEFT JOIN pg_namespace rn ON rn.oid = r.relnamespace
	WHERE n.nspname = $1 AND c.relname = $2`

// describeRelation returns the kind of a relation that is not a table, and the root table of a
// partition. Either is "" if it does not apply.
func describeRelation(ctx context.Context, conn *pgx.Conn, name string) (kind, root string, _ error) {
	schema, short := source.SplitName(name)

	var rootSchema string
	err := conn.QueryRow(ctx, describeRelationSQL, schema, short).Scan(&kind, &rootSchema, &root)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return "", "", server.Classify(err, "looking for "+name)
	}

	if root != "" {
		root = source.FullName(rootSchema, root)
	}
	return kind, root, nil
}

// tablesToPublishBeforeSlot returns the tables that must be in the publication before a new slot is
// created. These are the tables that are already captured or, if there are none, all configured
// tables. Other tables are added after streaming has started, so that a missing privilege on a new
// table cannot block the creation of the slot.
func tablesToPublishBeforeSlot(configured []catalog.Table, alreadyCaptured []source.Coverage) []catalog.Table {
	covered := make(map[uint32]bool, len(alreadyCaptured))
	for _, c := range alreadyCaptured {
		if c.Until == "" {
			covered[parseOIDFromCapturedTableID(c.ID)] = true
		}
	}

	if known := slicesx.Filter(configured, func(t catalog.Table) bool { return covered[t.OID] }); len(known) > 0 {
		return known
	}
	return configured
}

// SaveInitialCapturedTables saves the list of captured tables before the slot is created. At the
// very first start, the list consists of the given tables that are in the publication.
//
// A list may already exist after a crash, or after `kafkasync recover` has skipped some WAL. No
// table is added to such a list here, because `recover` records only the skipped WAL as missed. An
// unlisted table is instead added later as a new table, which records all its earlier changes as
// missed. A listed table that was dropped, or whose capture was interrupted, keeps that state until
// it is added again.
func (pb *Publisher) SaveInitialCapturedTables(ctx context.Context, conn *pgx.Conn, memory source.PipelineState, found []catalog.Table, head server.Position) error {
	names := slicesx.Set(catalog.Names(found))

	before := memory.CapturedTables()
	covered, err := pb.buildCapturedTableList(ctx, conn, before, func(table string) bool { return names[table] })
	if err != nil {
		return err
	}

	registered := slicesx.Set(source.TablesOf(covered))

	for _, c := range before {
		if registered[c.Table] {
			continue
		}

		if !c.IsDropped() {
			c = withDropState(c.WithTableDropped(time.Now(), head.BeginningOfSameTimeline()), source.DropUnproven)
		}
		covered = append(covered, c)
	}

	return memory.SaveCapturedTables(ctx, covered, nil)
}

// buildCapturedTableList builds the new list of captured tables from the previous list and the
// publication. It leaves out the tables that the filter function rejects. If a previous list
// exists, no table is added to it; SaveInitialCapturedTables explains why.
func (pb *Publisher) buildCapturedTableList(ctx context.Context, conn *pgx.Conn, previous []source.Coverage, filter func(table string) bool) (covered []source.Coverage, err error) {
	inv, err := readTableInventory(ctx, conn, pb.Name)
	if err != nil {
		return nil, err
	}

	previousByOID := make(map[uint32]source.Coverage, len(previous))
	for _, c := range previous {
		if !c.IsDropped() {
			previousByOID[parseOIDFromCapturedTableID(c.ID)] = c
		}
	}

	for _, e := range inv.entries {
		was, known := previousByOID[e.OID]
		switch {
		case !filter(e.Name):
		case known && was.Until != "":
			covered = append(covered, was)
		case e.Published && (known || len(previous) == 0):
			covered = append(covered, source.Coverage{Table: e.Name, ID: e.Membership})
		}
	}
	return covered, nil
}

// SaveTablesAsNotYetCaptured saves the configured tables of the publication, each marked as not
// being captured yet. The running stream later starts to capture each one like a new table, and
// records all its earlier changes as missed.
//
// This is needed when taking over an existing slot. A table may have joined the publication after
// the slot's position, and the server sends none of the changes from before it joined.
func (pb *Publisher) SaveTablesAsNotYetCaptured(ctx context.Context, conn *pgx.Conn, memory source.PipelineState, at server.Position) error {
	covered, err := pb.buildCapturedTableList(ctx, conn, nil, pb.selector.Captures)
	if err != nil {
		return err
	}

	for i := range covered {
		covered[i].Until = at.BeginningOfSameTimeline()
	}
	return memory.SaveCapturedTables(ctx, covered, nil)
}
