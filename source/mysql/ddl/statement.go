// Package ddl determines what a statement in the MySQL or MariaDB binlog does to tables: which
// tables it creates, renames, truncates and drops, and in which tables it changes rows.
//
// Parse reads only as much of a statement as it needs, so it accepts any text in both dialects. If
// Parse cannot tell how a statement changes rows, it sets Edit.Unclear.
//
// The decoder of package mysql applies the result to the known tables: see applyDDL and
// handleStatementBasedDML there.
package ddl

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Dialect holds the server flavour and the sql_mode flags that affect parsing.
type Dialect struct {
	MariaDB bool
	ANSI    bool // ANSI_QUOTES: double quotes enclose identifiers, not strings
	Plain   bool // NO_BACKSLASH_ESCAPES: a backslash in a string is literal
	Lenient bool // neither STRICT_TRANS_TABLES nor STRICT_ALL_TABLES
}

// Verb is the kind of a statement. It distinguishes only what a binlog reader must treat
// differently.
type Verb uint8

// The kinds of statements.
const (
	Other Verb = iota // changes neither rows nor tables
	Begin
	Commit
	Rollback   // of the whole transaction
	RollbackTo // ROLLBACK TO SAVEPOINT
	Savepoint  // SAVEPOINT, or RELEASE SAVEPOINT if Statement.Savepoint is ""
	XA         // any XA statement
	Rows       // DML that was logged as a statement instead of as rows
	Truncate
	Create // CREATE TABLE
	Rename // any statement that renames tables
	Alter  // any other statement that may change a table definition
)

// Statement is the result of Parse. Table names have the form schema.table.
type Statement struct {
	Verb      Verb
	Savepoint string   // in lower case, because savepoint names are case-insensitive
	Proven    bool     // with Create: the statement certainly created a new table
	Tables    []string // truncated or created tables, or the new names of renamed ones
	Old       []string // the old names of renamed tables
	Altered   string   // the table of ALTER TABLE, by its old name
	Discard   []string // tables whose rows may come or go without row events
	Dropped   []string // dropped tables
	Schema    string   // a dropped database
	Repaired  []string // tables of REPAIR TABLE
	Harmless  bool     // known to keep the rows and columns of the tables that it names
	Added     []string // the new columns of Altered, if the statement is otherwise harmless
	Edit      *Edit    // how the statement changes rows; nil if it does not

	Change *TableChange // nil if the statement changes no column or key

	MayDropForeignKey bool // of Altered
	ClearsPartitions  bool // Discard loses only the rows of dropped or truncated partitions
	AddsCascade       bool // a new foreign key has an action such as ON DELETE CASCADE

	DroppedViews []string // the names in DROP VIEW or DROP SEQUENCE

	View     string // a view that is created or redefined
	Function string // a stored function that is created or redefined, as schema.function

	// What shows an online schema change.
	Like        string   // the table whose definition CREATE TABLE copies
	Constrained string   // a table that gets a constraint which rows may violate
	Trigger     *Trigger // a created or dropped trigger
	ByGhost     bool     // gh-ost has sent the DDL
	SpiritFor   string   // the table for which Spirit creates its checkpoint table
}

// Parse parses a statement. schema is the default database for unqualified names.
func Parse(sql, schema string, d Dialect) Statement {
	switch strings.ToUpper(strings.TrimSpace(sql[:min(len(sql), 16)])) {
	case "BEGIN": // by far the most frequent statement
		return Statement{Verb: Begin}
	case "COMMIT":
		return Statement{Verb: Commit}
	}

	p := &parser{rest: lex(sql, d), schema: schema, mariaDB: d.MariaDB, lenient: d.Lenient}
	p.skipMariaDBStatementPrefixes()

	switch {
	case p.accept("BEGIN"), p.accept("START", "TRANSACTION"):
		return Statement{Verb: Begin}
	case p.accept("COMMIT"):
		return Statement{Verb: Commit}
	case p.accept("ROLLBACK"):
		if p.accept("TO") || p.accept("WORK", "TO") {
			p.accept("SAVEPOINT")
			return Statement{Verb: RollbackTo, Savepoint: p.parseSavepointName()}
		}
		return Statement{Verb: Rollback}
	case p.accept("SAVEPOINT"):
		return Statement{Verb: Savepoint, Savepoint: p.parseSavepointName()}
	case p.accept("RELEASE", "SAVEPOINT"):
		return Statement{Verb: Savepoint}
	case p.accept("XA"):
		return Statement{Verb: XA}
	}

	view, function := parseViewOrFunction(*p)
	whole := *p
	if s, ok := p.parseDDL(); ok {
		s.AddsCascade = hasCascadingAction(whole)
		s.View, s.Function = view, function
		s.ByGhost = isSignedByGhost(sql)
		return s
	}
	if len(p.rest) == 0 || p.isAdminStatement() {
		return Statement{}
	}

	return Statement{Verb: Rows, Edit: p.parseDML()}
}

// parser consumes the tokens of a statement. rest holds the unread tokens.
type parser struct {
	rest    []token
	schema  string
	mariaDB bool
	lenient bool // see Dialect
}

// skipMariaDBStatementPrefixes skips MariaDB's SET STATEMENT ... FOR and ANALYZE prefixes. Both
// execute the statement that follows.
func (p *parser) skipMariaDBStatementPrefixes() {
	for {
		switch {
		case p.accept("SET", "STATEMENT"):
			for len(p.rest) > 0 && !p.accept("FOR") {
				p.lenient = p.lenient || strings.EqualFold(p.rest[0].text, "sql_mode")
				p.skipTokenOrParenGroup()
			}
		case p.peekKeyword("ANALYZE") && len(p.rest) > 1 && !p.isAdminStatement():
			p.accept("ANALYZE")
			if p.accept("FORMAT") {
				p.acceptPunct("=")
				p.skipTokenOrParenGroup()
			}
		default:
			return
		}
	}
}

// isAdminStatement reports whether the statement is known to change neither rows nor tables.
func (p *parser) isAdminStatement() bool {
	if p.peekKeyword("ANALYZE") {
		ahead := &parser{rest: p.rest[1:]}
		return ahead.peekKeyword("TABLE", "TABLES", "LOCAL", "NO_WRITE_TO_BINLOG")
	}

	return p.peekKeyword("FLUSH", "GRANT", "REVOKE", "SET", "OPTIMIZE", "CHECK", "CHECKSUM", "INSTALL", "UNINSTALL", "RESET", "PURGE", "KILL", "USE", "SHOW",
		"LOCK", "UNLOCK", "CACHE", "CHANGE", "START", "STOP", "BACKUP", "SHUTDOWN", "RESTART")
}

// peekKeyword reports whether the next token is one of these keywords.
func (p *parser) peekKeyword(words ...string) bool {
	return len(p.rest) > 0 && p.rest[0].kind == wordToken &&
		slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(p.rest[0].text, word) })
}

// accept consumes the given sequence of keywords if it comes next, and reports whether it did.
func (p *parser) accept(words ...string) bool {
	if len(p.rest) < len(words) {
		return false
	}

	for i, w := range words {
		if p.rest[i].kind != wordToken || !strings.EqualFold(p.rest[i].text, w) {
			return false
		}
	}

	p.rest = p.rest[len(words):]
	return true
}

// skipKeywords skips the next tokens as long as they are among these keywords.
func (p *parser) skipKeywords(words ...string) {
	for p.peekKeyword(words...) {
		p.rest = p.rest[1:]
	}
}

// acceptPunct consumes the punctuation character if it comes next, and reports whether it did.
func (p *parser) acceptPunct(text string) bool {
	if !p.peekPunct(text) {
		return false
	}
	p.rest = p.rest[1:]
	return true
}

// peekPunct reports whether the next token is this punctuation character.
func (p *parser) peekPunct(text string) bool {
	return len(p.rest) > 0 && p.rest[0].kind == punctToken && p.rest[0].text == text
}

// skipTokenOrParenGroup skips one token. After an opening parenthesis, it skips through the
// matching closing one. After a dot, it also skips the following name, which is never a keyword.
func (p *parser) skipTokenOrParenGroup() {
	depth := 0
	for len(p.rest) > 0 {
		switch {
		case p.peekPunct("("):
			depth++
		case p.peekPunct(")"):
			depth--
		case p.peekPunct(".") && len(p.rest) > 1 && p.rest[1].kind != punctToken:
			p.rest = p.rest[1:]
		}

		p.rest = p.rest[1:]
		if depth <= 0 {
			return
		}
	}
}

// parseTableName parses a table name, and qualifies it with its schema.
func (p *parser) parseTableName() (string, bool) {
	p.acceptPunct(".") // MariaDB's way to name the default database

	first, ok := p.parseIdentifier()
	if !ok {
		return "", false
	}

	if !p.acceptPunct(".") {
		return source.FullName(p.schema, first), true
	}

	second, ok := p.parseIdentifier()
	return source.FullName(first, second), ok
}

func (p *parser) parseSavepointName() string {
	name, _ := p.parseIdentifier()
	return strings.ToLower(name)
}

func (p *parser) parseIdentifier() (string, bool) {
	if len(p.rest) == 0 || p.rest[0].kind != wordToken && p.rest[0].kind != quotedToken {
		return "", false
	}

	name := p.rest[0].text
	p.rest = p.rest[1:]
	return name, true
}

// RedactLiterals replaces a statement's literals, which may be confidential, with "?". It also
// shortens a long statement.
func RedactLiterals(sql string, d Dialect) string {
	var words []string
	for _, t := range lex(sql, d) {
		switch {
		case t.kind == stringToken, t.kind == wordToken && t.text[0] >= '0' && t.text[0] <= '9':
			words = append(words, "?")
		case t.kind == quotedToken:
			words = append(words, "`"+t.text+"`")
		default:
			words = append(words, t.text)
		}
	}

	const maxBytes = 200
	text := []rune(strings.Join(words, " "))
	if len(text) > maxBytes {
		return string(text[:maxBytes]) + "..."
	}
	return string(text)
}
