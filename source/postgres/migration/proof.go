package migration

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// A table or partition gets a new data file, or relfilenode, from TRUNCATE, VACUUM FULL, CLUSTER
// and ALTER TABLE alike. Some of these keep all rows, and some change or remove rows without a
// trace in logical decoding. A resend is always safe, but costly. So this file looks for evidence
// that none is needed: a decoded truncate, an empty file, or rows that have kept an old xmin.

// errBusy puts off a table's verdict: DDL holds a lock on one of its files or has just dropped it,
// or other tables have used up the time.
var errBusy = errors.New("the table is being altered")

// prover looks for proof that the new files of one table have lost no row without a logged change.
type prover struct {
	conn     *pgx.Conn
	writes   *Writes
	table    uint32
	observed *observed
	before   *definition.Table
	horizon  int64
	// sendsTruncates is false if the table's consumers keep the rows that a TRUNCATE has removed.
	sendsTruncates bool
	// deadline ends the search, and leaves the other files without proof. One query for each of
	// thousands of partitions is too slow on a distant server.
	deadline time.Time
}

// examineFiles sets Filled and Proof of those files of after that have changed.
func (p *prover) examineFiles(ctx context.Context, after *definition.Table) error {
	former := p.before.FilesByRelation()
	isTable := !isPartitioned(p.table, after)
	isFamily := isTable && max(len(former), len(after.Files)) > 1

	var changed []*definition.File
	var relations []uint32
	for i := range after.Files {
		is := &after.Files[i]
		was := former[is.Relation]

		switch {
		case was.Node == is.Node && was.Attachment == is.Attachment:
		case isFamily && was.Node == 0:
			is.Filled = true
		case isFamily && p.writes.hasTruncated(is.Relation):
			is.Proof = p.proveTruncatedMember()
		case isTable && p.observed.staysLogged && p.observed.onlyAddsColumnsTo(p.before):
			// The WAL has every TRUNCATE of a whole table, and no column was converted. That leaves
			// VACUUM FULL, CLUSTER, SET TABLESPACE, pg_repack, and the values of new columns.
			is.Proof = definition.Logged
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
		switch {
		case !exists:
			return errBusy
		case isTable:
			is.Proof, err = p.proveTable(ctx, is, size)
		default:
			is.Proof, err = p.provePartition(ctx, former[is.Relation], is, size)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// proveTruncatedMember judges one table of an inheritance hierarchy after a TRUNCATE. No message
// can announce that, because the other tables may keep their rows.
func (p *prover) proveTruncatedMember() definition.Proof {
	if p.sendsTruncates {
		return definition.Rewritten
	}
	return definition.OnlyGained
}

// proveTable examines the new file of a table without partitions, or of one of its children.
func (p *prover) proveTable(ctx context.Context, is *definition.File, size fileSize) (definition.Proof, error) {
	_, isTruncated := p.writes.findTruncate(is.Relation, p.observed.origins[is.Relation].writtenBy)

	isRemovalLogged := isTruncated || p.observed.staysLogged

	switch {
	case size.provesEmpty(is) && isRemovalLogged:
		return definition.Logged, nil
	case isTruncated:
		return definition.OnlyGained, nil
	}

	query := hasOlderRowSQL
	if p.observed.staysLogged { // so the WAL has the deletes that have emptied it
		query = hasOlderRowOrNoneSQL
	}
	return p.proveByRows(ctx, query, size, definition.Rewritten)
}

// provePartition examines a partition that is new or has a new file. It also sets is.Filled.
func (p *prover) provePartition(ctx context.Context, was definition.File, is *definition.File, size fileSize) (definition.Proof, error) {
	isEmpty := size.provesEmpty(is)
	if !is.Unlogged || !isEmpty {
		is.Filled = !isEmpty
	}

	from := p.observed.origins[is.Relation]
	truncate, isTruncated := p.writes.findTruncate(p.table, from.writtenBy)

	switch {
	case !was.Filled: // consumers have none of its rows
		return definition.OnlyGained, nil
	case was.Node == 0 && from.keepsWrittenFile(is, was.Writer):
		return definition.OnlyGained, nil
	case isTruncated && truncate.reloaded && p.sendsTruncates:
		return definition.Reloaded, nil
	case isTruncated:
		return definition.OnlyGained, nil
	case isEmpty || was.Node == 0:
		return definition.NoProof, nil
	}
	return p.proveByRows(ctx, hasOlderRowSQL, size, definition.NoProof)
}

// keepsWrittenFile reports whether a partition still has the file that got a transaction's rows. A
// relation's first file is named after its OID.
func (o origin) keepsWrittenFile(is *definition.File, writer uint32) bool {
	return is.Node == is.Relation || o.hadFileBefore(writer)
}

// hadFileBefore reports whether a partition already had its present file when a transaction wrote
// its first row. A savepoint's id exceeds that of its transaction, so an older id is another's.
func (o origin) hadFileBefore(writer uint32) bool {
	isUnchangedSinceAttach := o.writtenBy[0] == o.attachedBy
	return isUnchangedSinceAttach && int32(o.attachedBy-writer) < 0
}

// proveByRows returns Logged if a query finds that the file has kept older rows.
func (p *prover) proveByRows(ctx context.Context, query string, size fileSize, otherwise definition.Proof) (definition.Proof, error) {
	if p.horizon == 0 {
		return otherwise, nil
	}

	hasKeptRows, err := p.ask(ctx, query, size.Name, uint32(p.horizon))
	if hasKeptRows {
		return definition.Logged, nil
	}
	return otherwise, err
}

// These queries take a relation's quoted name and a transaction id. The age of a frozen row's xmin
// is arbitrary once the ids have wrapped around, and negative for one that seems yet to come.
const (
	// anyOlderRowSQL looks for a row whose xmin precedes a horizon, and returns NULL if there are
	// no rows. TRUNCATE and ALTER TABLE leave no such row, whereas VACUUM FULL and CLUSTER keep
	// each xmin. A horizon that is yet to come is from WAL that a failover has lost, and proves
	// nothing.
	anyOlderRowSQL = `SELECT bool_or(age(xmin) NOT BETWEEN 0 AND age('%[2]d'::xid) AND age('%[2]d'::xid) >= 0)
		FROM (SELECT xmin FROM ONLY %[1]s LIMIT 1000) sample`
	hasOlderRowSQL       = `SELECT coalesce((` + anyOlderRowSQL + `), false)`
	hasOlderRowOrNoneSQL = `SELECT coalesce((` + anyOlderRowSQL + `), true)`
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
