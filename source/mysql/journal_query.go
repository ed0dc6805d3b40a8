package mysql

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/events"
)

// query reads a statement in the log. It may begin or end a transaction, define tables, or stand in place of the rows
// that it changed.
func (j *journal) query(ctx context.Context, b *source.Batch, e *events.Event) error {
	var q replication.QueryEvent
	if err := e.Decode(&q); err != nil {
		return err
	}
	if e.Header.EventType == replication.MARIADB_QUERY_COMPRESSED_EVENT {
		plain, err := mysql.DecompressMariadbData(q.Query)
		if err != nil {
			return fmt.Errorf("decoding the binlog: decompressing a statement: %w", err)
		}
		q.Query = plain
	}
	from := originOf(q.StatusVars, j.tables.mariaDB)
	sql := from.text(q.Query)
	s := ddl.Parse(sql, string(q.Schema), from.dialect)
	if from.void {
		s = ddl.Statement{}
	}
	if !j.tx.open { // an old server logs no event before a transaction
		j.tx = transaction{open: true, committed: seconds(e), file: j.file, offset: uint64(e.Header.LogPos)}
	}
	switch s.Verb {
	case ddl.Begin:
		j.tx.untilCommit = true
		return nil
	case ddl.Commit:
		return j.endTransaction(e)
	case ddl.Rollback:
		j.rolledBack(ctx, b)
		return j.endTransaction(e)
	case ddl.RollbackTo:
		if j.tx.xid != "" { // its rows are kept, too
			return j.keepEvent(e)
		}
		j.rolledBackTo(ctx, b, s.Savepoint)
		return nil
	case ddl.Savepoint:
		if j.tx.xid != "" {
			return j.keepEvent(e)
		}
		j.setSavepoint(b, s.Savepoint)
		return nil
	case ddl.XA:
		return j.xa(ctx, b, e, sql)
	default:
	}
	if s.Edit != nil {
		if err := j.loggedStatement(ctx, b, e, s.Edit, from, sql); err != nil {
			return err
		}
	}
	s.Proven = s.Proven || from.made || j.tx.untilCommit // within a transaction, only CREATE TABLE ... SELECT is logged, and only if it made the table
	j.noteAltered(b, &s)
	if err := j.applyDefinition(ctx, b, s, usesTemporary(e)); err != nil {
		return err
	}
	if j.tx.untilCommit {
		return nil
	}
	return j.endTransaction(e)
}

// noteAltered adds the captured tables that a statement affects to the batch.
func (j *journal) noteAltered(b *source.Batch, s *ddl.Statement) {
	for _, table := range j.folded(s.Affected()) {
		noted := slices.ContainsFunc(b.Altered, func(a source.Alteration) bool { return a.Table == table })
		if !noted && j.selector.Captures(table) {
			b.Altered = append(b.Altered, source.Alteration{Table: table, Commit: source.Commit{Pos: j.tx.name(), At: j.tx.committed}})
		}
	}
}

// loadData reads a LOAD DATA that is in the log as a statement and its file.
func (j *journal) loadData(ctx context.Context, b *source.Batch, e *events.Event) error {
	const (
		schemaAt, variablesAt, fixed = 8, 11, 26 // where the two lengths are, and where the data begins
	)
	body := e.Body()
	if len(body) < fixed {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}
	rest := body[fixed:]
	variables, schema := int(binary.LittleEndian.Uint16(body[variablesAt:])), int(body[schemaAt])
	if len(rest) < variables+schema+1 {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}
	from := originOf(rest[:variables], j.tables.mariaDB)
	sql := from.text(rest[variables+schema+1:])
	if s := ddl.Parse(sql, string(rest[variables:variables+schema]), from.dialect); s.Edit != nil {
		return j.loggedStatement(ctx, b, e, s.Edit, from, sql)
	}
	return nil
}

// fold returns a name as the server keeps it.
func (j *journal) fold(table string) string {
	if j.folds {
		return strings.ToLower(table)
	}
	return table
}

// applyDefinition follows a statement that may have changed the definitions or names of tables.
func (j *journal) applyDefinition(ctx context.Context, b *source.Batch, s ddl.Statement, temporary bool) error {
	switch s.Verb {
	case ddl.Rows:
		return nil
	case ddl.Other:
		clear(j.sideEffects) // it may have made a trigger or a view, or let us see one
		return nil
	case ddl.Truncate:
		switch table := j.fold(s.Tables[0]); {
		case !j.selector.Captures(table):
			return nil
		case temporary:
			return j.truncateEither(ctx, b, table)
		default:
			return j.truncate(ctx, b, table)
		}
	default:
	}
	changed := j.changedBy(s)
	j.tables.forgetThose(changed)
	clear(j.sideEffects)
	j.reviewGuesses(ctx, s)
	for _, table := range s.Discard {
		if table = j.fold(table); j.selector.Captures(table) {
			j.coverage.note(ctx, j.at, causeDiscarded, table)
		}
	}
	if err := j.followKey(ctx, s); err != nil {
		return err
	}
	// While older log is read, the catalog is ahead of it, and the rows show whether a table can be published.
	if err := j.trackNames(ctx, s); err != nil || !j.coverage.caughtUp {
		return err
	}
	return j.coverage.reconsider(ctx, j.at, changed)
}

// changedBy returns which tables have to be looked at again after a statement: those that it names; those that may get or lose a topic
// by that; or all if it is not known which it has changed. Looking at a table may take a question to the server.
func (j *journal) changedBy(s ddl.Statement) func(table string) bool {
	gone := j.folded(slices.Concat(s.Old, s.Dropped))
	named := slices.Concat(gone, j.folded(slices.Concat(s.Tables, s.Discard, []string{s.Altered, s.Reindexed})))
	named = slices.DeleteFunc(named, func(table string) bool { return table == "" })
	if s.Schema != "" || len(named) == 0 {
		return anyTable
	}
	frees := slices.ContainsFunc(gone, j.selector.Captures)
	return func(table string) bool {
		return slices.Contains(named, table) || slices.Contains(named, j.coverage.former[table]) || frees && j.coverage.leavesOut(table)
	}
}

func anyTable(string) bool { return true }

// followKey compares the primary key of a table with the former one if a statement has replaced it, or dropped a column of it. If the
// table has none, the next rows show whether another index has taken its place.
func (j *journal) followKey(ctx context.Context, s ddl.Statement) error {
	if table := j.fold(s.Rekeyed); table != "" && j.selector.Captures(table) {
		former := j.formerKey(table)
		if former == nil {
			former = otherKey()
		}
		return j.compareIDs(ctx, table, former, s.Named)
	}
	table := j.fold(s.Reduced)
	if table == "" || !j.selector.Captures(table) {
		return nil
	}
	if former := j.formerKey(table); containsAny(former, s.Lost) { // if the key has such a column now, it was made anew
		return j.compareIDs(ctx, table, former, s.Lost)
	}
	return nil
}

// formerKey returns the last known primary key of a table; nil if there is none.
func (j *journal) formerKey(table string) []string {
	if known := j.tables.published[table]; known != nil {
		return known.PrimaryKey
	}
	return nil
}

// compareIDs records a gap if the messages of a table have other ids than with its former primary key, so that consumers
// store its rows under ids that no message has any more. It does nothing if that key is not known.
// named are columns that are new under their names.
func (j *journal) compareIDs(ctx context.Context, table string, former, named []string) error {
	if former == nil {
		return nil
	}
	if changed, err := j.tables.changesIDs(ctx, table, former, named); err != nil || !changed {
		return err
	}
	return j.coverage.rekeyed(ctx, table, j.at)
}

// seen and omit are called by tables, and pass the journal's position on to the coverage.
func (j *journal) seen(ctx context.Context, table string, rekeyed bool) error {
	if err := j.coverage.seen(ctx, table, j.at); err != nil || !rekeyed {
		return err
	}
	return j.coverage.rekeyed(ctx, table, j.at)
}

func (j *journal) omit(ctx context.Context, table string, why error) error {
	delete(j.guesses, table) // the gap that ends with resume covers rows that were decoded wrongly
	return j.coverage.omit(ctx, table, j.at, why)
}

// trackNames registers tables that were created or got a new name, and notes those that were dropped or lost theirs.
func (j *journal) trackNames(ctx context.Context, s ddl.Statement) error {
	tables, old := j.folded(s.Tables), j.folded(s.Old)
	gone := removedTables{tables: j.folded(s.Dropped), schema: j.fold(s.Schema)}
	for i, table := range old {
		if slices.Contains(tables, table) {
			continue
		}
		if gone.tables = append(gone.tables, table); j.coverage.knows(table) {
			j.log.WarnContext(ctx, "a captured table was renamed; its messages go to the topic of its new name, unless its rule names a topic", "table", table, "now", tables[i])
		}
	}
	maps.DeleteFunc(j.tables.published, func(table string, _ *source.Table) bool { return gone.has(table) })
	maps.DeleteFunc(j.guesses, func(table string, _ guess) bool { return gone.has(table) })
	first := j.coverage.firstNames(old)
	if err := j.coverage.drop(ctx, gone, j.at); err != nil {
		return err
	}
	for i, table := range tables {
		if !j.selector.Captures(table) {
			continue
		}
		err := j.coverage.reclaim(ctx, table, j.at)
		switch {
		case err != nil:
		case s.Verb == ddl.Create:
			err = j.coverage.created(ctx, table, j.at, s.Proven)
		case old[i] == table:
		case !slices.Contains(old, table) || !copies(old[i], table):
			delete(j.tables.published, table) // it describes the former table of this name
			err = j.coverage.renamed(ctx, table, first[i], j.at)
		default:
			// A copy of the table may have another primary key, but few have. If the former key is not known, there is no gap: it would
			// send all rows of a table again that is probably huge.
			err = j.compareIDs(ctx, table, j.formerKey(table), nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// copies reports whether name is that of a copy with the same rows, as tools make it to change the definition of a
// table that is in use: gh-ost, pt-online-schema-change and LHM.
func copies(name, table string) bool {
	schema, short := source.SplitName(table)
	in, name := source.SplitName(name)
	return in == schema && (name == "_"+short+"_gho" || strings.HasPrefix(name, "_") && strings.TrimLeft(name, "_") == short+"_new" || name == "lhmn_"+short)
}

// truncateEither reads a TRUNCATE that may be of a temporary table with the name of a captured one. If the captured table is empty by now, a
// truncate is right in both cases. Else only a backfill can tell.
func (j *journal) truncateEither(ctx context.Context, b *source.Batch, table string) error {
	if !j.coverage.knows(table) && !j.coverage.awaits(table) {
		return nil
	}
	empty, err := j.coverage.catalog.empty(ctx, []string{table})
	switch {
	case err != nil:
		return err
	case len(empty) > 0:
		return j.truncate(ctx, b, table)
	}
	j.coverage.note(ctx, j.at, causeTemporary, table)
	return nil
}

// truncate adds the change that empties a table.
func (j *journal) truncate(ctx context.Context, b *source.Batch, name string) error {
	table := j.tables.published[name]
	if table == nil {
		schema, short := source.SplitName(name)
		info, err := j.tables.catalog.describe(ctx, schema, short)
		if err != nil {
			return err
		}
		if info == nil {
			// The table was dropped since, and a DROP TABLE has no message either.
			j.log.WarnContext(ctx, "a table was truncated and later dropped: the truncate is not published", "table", name)
			return nil
		}
		d, err := j.tables.currentDefinition(info, name)
		if j.tables.leavesOut(name, err) {
			return j.omit(ctx, name, err)
		}
		if err != nil {
			return err
		}
		table = d.table
	}
	b.Changes = append(b.Changes, source.Change{Table: table, Op: kafkasync.Truncated, Committed: j.tx.committed, Place: j.tx.name()})
	return nil
}
