package mysql

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// handleQueryEvent handles a query event: transaction control, DDL, or DML that was logged as a
// statement.
func (dec *decoder) handleQueryEvent(ctx context.Context, b *source.Batch, e *events.Event) error {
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

	vars := parseStatusVars(q.StatusVars, dec.tables.mariaDB)
	sql := vars.statementToUTF8(q.Query)
	s := ddl.Parse(sql, string(q.Schema), vars.dialect)
	if vars.noEffect {
		s = ddl.Statement{}
	}

	if !dec.tx.open { // old servers log no GTID event before a transaction
		*dec.tx = transaction{open: true, committed: e.Time(), file: dec.cursor.file, offset: uint64(e.Header.LogPos)}
	}

	switch s.Verb {
	case ddl.Begin:
		dec.tx.untilCommit = true
		return nil

	case ddl.Commit:
		return dec.handleCommit(ctx, b, e)

	case ddl.Rollback:
		dec.rollBack(ctx, b)
		return dec.endTransaction(e)

	case ddl.RollbackTo:
		if dec.tx.xid != "" { // buffered along with the transaction's rows
			return dec.bufferXAEvent(e)
		}
		dec.cascades.observeRollback(ctx)
		dec.coverage.QueueGap(ctx, capture.CauseRollback, dec.tx.handleRollbackToSavepoint(b, s.Savepoint)...)
		return nil

	case ddl.Savepoint:
		if dec.tx.xid != "" {
			return dec.bufferXAEvent(e)
		}
		dec.tx.setSavepoint(b, s.Savepoint)
		return nil

	case ddl.XA:
		return dec.handleXAStatement(ctx, b, e, sql)
	default:
	}

	if !dec.cursor.isRepeat() {
		if err := dec.handleChangingStatement(ctx, b, e, s, vars, sql); err != nil {
			return err
		}
	}

	if dec.tx.untilCommit {
		return nil
	}
	return dec.endTransaction(e)
}

// handleChangingStatement handles DDL, or DML that was logged as a statement.
func (dec *decoder) handleChangingStatement(ctx context.Context, b *source.Batch, e *events.Event, s ddl.Statement, vars statusVars, sql string) error {
	if s.Edit != nil {
		if err := dec.statements.handleStatementBasedDML(ctx, b, e, s.Edit, vars, sql); err != nil {
			return err
		}
	}

	// s.Proven means that a CREATE TABLE really created the table. Inside a transaction that is
	// always so, because the only DDL that the server logs there is a CREATE TABLE ... SELECT of a
	// new table.
	s.Proven = s.Proven || vars.changedCatalog || dec.tx.untilCommit
	dec.statements.addAlteredTables(b, &s)
	dec.statements.addRedefinitions(b, &s)
	if err := dec.statements.applyDDL(ctx, b, s, mayUseTemporaryTable(e)); err != nil {
		return err
	}

	dec.cascades.observeDDL(ctx, s, dec.statements.normalizeName)
	return nil
}

// handleLoadData handles a LOAD DATA that was logged as a statement.
func (dec *decoder) handleLoadData(ctx context.Context, b *source.Batch, e *events.Event) error {
	const schemaAt, variablesAt, fixed = 8, 11, 26 // offsets of the two lengths and of the data

	body := e.Body()
	if len(body) < fixed {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}

	rest := body[fixed:]
	variables := int(binary.LittleEndian.Uint16(body[variablesAt:]))
	schema := int(body[schemaAt])
	if len(rest) < variables+schema+1 {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}

	vars := parseStatusVars(rest[:variables], dec.tables.mariaDB)
	sql := vars.statementToUTF8(rest[variables+schema+1:])
	if s := ddl.Parse(sql, string(rest[variables:variables+schema]), vars.dialect); s.Edit != nil && !dec.cursor.isRepeat() {
		return dec.statements.handleStatementBasedDML(ctx, b, e, s.Edit, vars, sql)
	}

	return nil
}

// statusVars holds the status variables of a query event: how to parse the statement, and which
// databases it used.
type statusVars struct {
	dialect ddl.Dialect
	charset string // of the statement's text
	// databases lists the databases of all tables that the statement read or changed, including
	// through triggers, views and functions. Only MySQL logs them, and not always.
	databases []string
	// changedCatalog is false for a CREATE ... IF NOT EXISTS that did nothing.
	changedCatalog bool
	// noEffect means that the statement changed nothing. With binlog_alter_two_phase, MariaDB logs
	// an ALTER TABLE when it starts, and again when it commits or fails.
	noEffect bool
}

// Codes of the query event's status variables that parseStatusVars interprets.
const (
	sqlModeVariable    = 1
	charsetVariable    = 4
	databasesVariable  = 12
	ddlXIDVariable     = 17  // XID of the DDL transaction
	mariaXIDVariable   = 129 // MariaDB's equivalent of ddlXIDVariable
	alterPhaseVariable = 130
)

// The phases of a MariaDB two-phase ALTER TABLE, as flags in the status variable
// alterPhaseVariable.
const phaseStart, phaseCommit, phaseRollback = 2, 4, 8

// parseStatusVars parses the status variables of a query event. It stops at the first unknown
// variable, whose length is unknown too.
func parseStatusVars(variables []byte, mariaDB bool) statusVars {
	vars := statusVars{dialect: ddl.Dialect{MariaDB: mariaDB}}
	for len(variables) > 0 {
		code := variables[0]
		rest := variables[1:]
		size := statusVariableSize(code, rest)
		if size < 0 || size > len(rest) {
			return vars
		}

		switch value := rest[:size]; code {
		case sqlModeVariable:
			const ansiQuotes, noBackslashEscapes = 1 << 2, 1 << 20
			const strict = 1<<21 | 1<<22 // STRICT_TRANS_TABLES, STRICT_ALL_TABLES
			mode := binary.LittleEndian.Uint64(value)
			vars.dialect.ANSI = mode&ansiQuotes != 0
			vars.dialect.Plain = mode&noBackslashEscapes != 0
			vars.dialect.Lenient = mode&strict == 0
		case charsetVariable:
			vars.charset = rows.CharsetOf(uint64(binary.LittleEndian.Uint16(value)))
		case databasesVariable:
			vars.databases = parseDatabaseNames(value)
		case ddlXIDVariable, mariaXIDVariable:
			vars.changedCatalog = true
		case alterPhaseVariable:
			vars.noEffect = value[0]&(phaseStart|phaseRollback) != 0
		}

		variables = rest[size:]
	}

	return vars
}

// tooManyDatabases is the value that the server logs in place of the database count if there are
// too many databases to list.
const tooManyDatabases = 254

// statusVariableSize returns how many bytes a variable has after its code; -1 if that is not known.
func statusVariableSize(code byte, rest []byte) int {
	text := func(at int) int { // returns the end of a length-prefixed string
		if at < 0 || at >= len(rest) {
			return -1
		}
		return at + 1 + int(rest[at])
	}

	switch code {
	case 0, 3, 10:
		return 4
	case sqlModeVariable, 9, ddlXIDVariable, mariaXIDVariable:
		return 8
	case charsetVariable:
		return 6
	case 7, 8, 18:
		return 2
	case 13, 128:
		return 3
	case 16, 19, 20:
		return 1
	case alterPhaseVariable: // the end of an ALTER TABLE also carries the sequence number of its start
		if len(rest) > 0 && rest[0]&(phaseCommit|phaseRollback) != 0 {
			return 1 + 8
		}
		return 1
	case 131: // precedes the charset, and holds pairs of numbers
		if len(rest) > 0 {
			return 1 + 4*int(rest[0])
		}
	case 5, 6:
		return text(0)
	case 2: // NUL-terminated
		if end := text(0); end >= 0 {
			return end + 1
		}
	case 11:
		return text(text(0))
	case databasesVariable:
		if len(rest) == 0 || rest[0] == tooManyDatabases {
			return 1
		}

		size := 1
		for range rest[0] {
			end := bytes.IndexByte(rest[min(size, len(rest)):], 0)
			if end < 0 {
				return -1
			}
			size += end + 1
		}
		return size
	}

	return -1
}

// parseDatabaseNames parses a count followed by NUL-terminated database names.
func parseDatabaseNames(value []byte) []string {
	if value[0] == 0 || value[0] == tooManyDatabases {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(value[1:]), "\x00"), "\x00")
}

// statementToUTF8 converts a statement to UTF-8. Bytes that are invalid in its charset are
// harmless, because they cannot be part of an identifier.
func (vars statusVars) statementToUTF8(sql []byte) string {
	if strings.HasPrefix(vars.charset, "utf8") || !bytes.ContainsFunc(sql, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return string(sql)
	}
	return rows.ToUTF8(sql, vars.charset)
}
