package migration

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// errBusy puts off a table's verdict: DDL holds a lock on one of its files or has just dropped it,
// or other tables have used up the time.
var errBusy = errors.New("the table is being altered")

// prover looks for proof that the new files of one table hold just the rows that the WAL has shown.
type prover struct {
	conn     *pgx.Conn
	writes   *Writes
	table    uint32
	observed *observed
	before   *definition.Table
	horizon  int64
	// deadline ends the search, and leaves the other files in doubt. One query for each of
	// thousands of partitions is too slow on a distant server.
	deadline time.Time
}

// examineAttached sets cameEmpty of the new partitions that have no rows.
func (p *prover) examineAttached(ctx context.Context) error {
	former := p.before.FilesByRelation()
	attached := slicesx.Filter(relationsOf(p.observed.Files), func(relation uint32) bool {
		return former[relation].Node == 0 && !p.observed.origins[relation].cameEmpty
	})
	if len(attached) > 0 && time.Now().After(p.deadline) {
		return errBusy
	}

	sizes, err := queryFileSizes(ctx, p.conn, attached)
	if err != nil {
		return err
	}

	for relation, size := range sizes {
		from := p.observed.origins[relation]
		from.cameEmpty = size.IsEmpty

		// Rows take space even if they are uncommitted, rolled back or deleted.
		if !size.IsEmpty {
			if from.cameEmpty, err = p.ask(ctx, noRowSQL, size.Name, 0); err != nil {
				return err
			}
		}
		p.observed.origins[relation] = from
	}
	return nil
}

// examineFiles sets Filled and Logged of those files of after that have changed.
func (p *prover) examineFiles(ctx context.Context, after *definition.Table) error {
	former := p.before.FilesByRelation()

	var changed []*definition.File
	var relations []uint32
	for i := range after.Files {
		is := &after.Files[i]
		was := former[is.Relation]

		switch {
		case was.Node == is.Node && was.Attachment == is.Attachment:
		case is.Relation == p.table && p.before.ColumnsVersion == after.ColumnsVersion:
			// The WAL has every TRUNCATE of a whole table, and no column was converted. That leaves
			// VACUUM FULL, CLUSTER, SET TABLESPACE and pg_repack.
			is.Logged = true
		default:
			changed = append(changed, is)
			relations = append(relations, is.Relation)
		}
	}

	p.writes.forget(relations)
	sizes, err := queryFileSizes(ctx, p.conn, relations)
	if err != nil {
		return err
	}

	for _, is := range changed {
		size, exists := sizes[is.Relation]
		if !exists {
			return errBusy
		}
		if err := p.examineFile(ctx, former[is.Relation], is, size); err != nil {
			return err
		}
	}
	return nil
}

func (p *prover) examineFile(ctx context.Context, was definition.File, is *definition.File, size fileSize) (err error) {
	isEmpty := size.provesEmpty(is)
	isPartition := is.Relation != p.table
	if isPartition && (!is.Unlogged || !isEmpty) {
		is.Filled = !isEmpty
	}

	from := p.observed.origins[is.Relation]
	isNew := was.Node == 0
	isFirstFile := is.Node == is.Relation

	switch {
	case isNew && from.cameEmpty && isFirstFile:
		is.Logged = true
	case isNew && !from.cameEmpty:
		// Unless the WAL has had a row of the partition, all its rows came with it.
		if was.Filled && isFirstFile {
			is.Logged, err = p.ask(ctx, from.onlyLaterRowsSQL(), size.Name, from.attachedBy)
		}
	case p.writes.hasTruncated(p.table, from.writtenBy):
		is.Logged = true
	case isEmpty:
		is.Logged = !isPartition
	case isPartition && p.horizon != 0:
		is.Logged, err = p.ask(ctx, hasOlderRowSQL, size.Name, uint32(p.horizon))
	case p.horizon != 0:
		is.Logged, err = p.ask(ctx, hasOlderRowOrNoneSQL, size.Name, uint32(p.horizon))
	}
	return err
}

// onlyLaterRowsSQL returns the query that asks whether all rows were written after the ATTACH. If
// that transaction has also created the table, no other could write before it, however old.
func (o origin) onlyLaterRowsSQL() string {
	if o.createdBy == o.attachedBy {
		return noRowOfTransactionSQL
	}
	return onlyNewerRowsSQL
}

// These queries take a relation's quoted name and a transaction id. The age of a frozen row's xmin
// is arbitrary once the ids have wrapped around, and negative for one that seems yet to come.
const (
	// anyOlderRowSQL looks for a row from before a horizon, and returns NULL if there are no rows.
	// TRUNCATE and ALTER TABLE leave no such row, whereas VACUUM FULL and CLUSTER keep each xmin. A
	// horizon that is yet to come is from WAL that a failover has lost, and proves nothing.
	anyOlderRowSQL = `SELECT bool_or(age(xmin) NOT BETWEEN 0 AND age('%[2]d'::xid) AND age('%[2]d'::xid) >= 0)
		FROM (SELECT xmin FROM ONLY %[1]s LIMIT 1000) sample`
	hasOlderRowSQL       = `SELECT coalesce((` + anyOlderRowSQL + `), false)`
	hasOlderRowOrNoneSQL = `SELECT coalesce((` + anyOlderRowSQL + `), true)`

	// onlyNewerRowsSQL asks whether all rows were written after a transaction.
	onlyNewerRowsSQL = `SELECT NOT EXISTS (SELECT FROM ONLY %[1]s WHERE age(xmin) NOT BETWEEN 0 AND age('%[2]d'::xid) - 1)`

	noRowOfTransactionSQL = `SELECT NOT EXISTS (SELECT FROM ONLY %[1]s WHERE xmin = '%[2]d'::xid)`
	noRowSQL              = `SELECT NOT EXISTS (SELECT FROM ONLY %[1]s)`
)

// ask returns the answer to a query about a relation's rows. It returns false if the server rejects
// the query: the role may not be allowed to read all rows, or the rows may be too many.
func (p *prover) ask(ctx context.Context, query, name string, xid uint32) (bool, error) {
	if time.Now().After(p.deadline) {
		return false, nil
	}

	// Statements in one simple query run as one transaction. With row_security off, the server
	// fails rather than hide rows.
	const settings = "SET LOCAL row_security = off; SET LOCAL lock_timeout = 100; SET LOCAL statement_timeout = 3000; "
	results, err := p.conn.PgConn().Exec(ctx, settings+fmt.Sprintf(query, name, xid)).ReadAll()

	if server.HasSQLState(err, "55P03") || server.HasSQLState(err, "42P01") {
		return false, errBusy
	}
	if _, rejected := errors.AsType[*pgconn.PgError](err); rejected && !p.conn.IsClosed() {
		return false, nil
	}
	if err != nil {
		return false, server.Classify(err, "reading the age of a table's rows")
	}

	return string(results[len(results)-1].Rows[0][0]) == "t", nil
}

// fileSize describes the file that a relation has now, which may be newer than the one examined.
type fileSize struct {
	Relation, Node uint32
	Name           string // quoted
	IsEmpty        bool
}

// provesEmpty reports whether f takes no space. The zero fileSize proves nothing.
func (s fileSize) provesEmpty(f *definition.File) bool { return s.IsEmpty && s.Node == f.Node }

const fileSizesSQL = `SELECT c.oid, c.relfilenode, format('%I.%I', n.nspname, c.relname), coalesce(pg_relation_size(c.oid) = 0, false)
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY($1::oid[])`

// queryFileSizes describes the relations that exist, by OID. It needs no privilege on them.
func queryFileSizes(ctx context.Context, conn *pgx.Conn, relations []uint32) (map[uint32]fileSize, error) {
	if len(relations) == 0 {
		return nil, nil
	}

	var all []fileSize
	err := server.WithSettings(ctx, conn, "SET LOCAL lock_timeout = 100", func() (err error) {
		all, err = server.Collect(ctx, conn, pgx.RowToStructByPos[fileSize], fileSizesSQL, relations)
		return err
	})
	if server.HasSQLState(err, "55P03") {
		return nil, errBusy
	}

	sizes := make(map[uint32]fileSize, len(all))
	for _, size := range all {
		sizes[size.Relation] = size
	}
	return sizes, server.Classify(err, "checking whether partitions are empty")
}
