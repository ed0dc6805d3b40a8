// Package ddl determines what a statement in the MySQL or MariaDB binlog does to tables: which tables it creates, renames,
// truncates and drops, and in which tables it changes rows.
//
// Parse reads only as much of a statement as it needs, so it accepts any text in both dialects. If Parse cannot tell how a
// statement changes rows, it sets Edit.Unclear.
//
// The decoder of package mysql applies the result to the known tables: see applyDDL and loggedStatement there.
package ddl

import (
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Dialect holds the properties of the server and of its sql_mode that change how a statement is read.
type Dialect struct {
	MariaDB bool
	ANSI    bool // double quotes enclose names, not strings
	Plain   bool // a backslash in a string stands for itself
}

// Verb is the kind of a statement. It distinguishes only what a reader of the log must treat differently.
type Verb uint8

// The kinds of statements.
const (
	Other Verb = iota // nothing that changes rows or tables
	Begin
	Commit
	Rollback   // of the whole transaction
	RollbackTo // a savepoint
	Savepoint  // is set, or released if Statement.Savepoint is ""
	XA         // a statement of XA, which begins or ends a transaction
	Rows       // rows are changed, and the log holds the statement in place of them
	Truncate
	Create // a table
	Rename // tables, by any kind of statement
	Alter  // any other statement that may change the definition of a table
)

// Statement is the result of Parse. Its tables are named schema.table.
type Statement struct {
	Verb      Verb
	Savepoint string   // that is set, or to which changes are rolled back; in lower case, because the server ignores the case
	Proven    bool     // with Create: the statement certainly created a new table
	Tables    []string // truncated, created, or the new names of renamed ones
	Old       []string // the old names of renamed ones
	Altered   string   // the table of ALTER TABLE, by its old name
	Discard   []string // tables of which it drops or swaps rows that are not logged, such as those of a partition
	Redefined string   // a table of which it changes columns or the primary key
	Rekeyed   string   // a table that gets another primary key
	Named     []string // with Rekeyed: columns that it adds, or gives these names; one may have the name of a former column of the key
	Reindexed string   // a table that may get another unique index, which is its key if it has no primary one
	Reduced   string   // a table that loses columns
	Lost      []string // these columns
	Dropped   []string // tables that are gone
	Schema    string   // a database that is gone, with all of its tables
	Repaired  []string // tables of REPAIR TABLE
	Harmless  bool     // it is known to keep the rows and columns of the tables that it names
	Edit      *Edit    // how it changes rows; nil: it does not
}

// Parse reads a statement. schema is the database of names that come without one.
func Parse(sql, schema string, d Dialect) Statement {
	if plain := strings.ToUpper(strings.TrimSpace(sql[:min(len(sql), 16)])); plain == "BEGIN" || plain == "COMMIT" {
		if plain == "BEGIN" { // by far the most frequent
			return Statement{Verb: Begin}
		}
		return Statement{Verb: Commit}
	}
	r := &tokens{rest: lex(sql, d), schema: schema, mariaDB: d.MariaDB}
	r.prefixes()
	switch {
	case r.accept("BEGIN"), r.accept("START", "TRANSACTION"):
		return Statement{Verb: Begin}
	case r.accept("COMMIT"):
		return Statement{Verb: Commit}
	case r.accept("ROLLBACK"):
		if r.accept("TO") || r.accept("WORK", "TO") {
			r.accept("SAVEPOINT")
			return Statement{Verb: RollbackTo, Savepoint: r.savepoint()}
		}
		return Statement{Verb: Rollback}
	case r.accept("SAVEPOINT"):
		return Statement{Verb: Savepoint, Savepoint: r.savepoint()}
	case r.accept("RELEASE", "SAVEPOINT"):
		return Statement{Verb: Savepoint}
	case r.accept("XA"):
		return Statement{Verb: XA}
	}
	if s, ok := r.definition(); ok {
		return s
	}
	if len(r.rest) == 0 || r.administers() {
		return Statement{}
	}
	return Statement{Verb: Rows, Edit: r.edit()}
}

// tokens reads a statement, token by token. rest holds those that were not read yet.
type tokens struct {
	rest    []token
	schema  string
	mariaDB bool
}

// prefixes skips the prefixes of a statement: MariaDB's SET STATEMENT variable = value FOR, which runs it with other
// settings, and ANALYZE, which runs it and reports on that.
func (r *tokens) prefixes() {
	for {
		switch {
		case r.accept("SET", "STATEMENT"):
			for len(r.rest) > 0 && !r.accept("FOR") {
				r.skip()
			}
		case r.peek("ANALYZE") && len(r.rest) > 1 && !r.administers():
			r.accept("ANALYZE")
			if r.accept("FORMAT") {
				r.acceptSign("=")
				r.skip()
			}
		default:
			return
		}
	}
}

// administers reports whether the statement is known to change neither rows nor tables.
func (r *tokens) administers() bool {
	if r.peek("ANALYZE") {
		ahead := &tokens{rest: r.rest[1:]}
		return ahead.peek("TABLE") || ahead.peek("TABLES") || ahead.peek("LOCAL") || ahead.peek("NO_WRITE_TO_BINLOG")
	}
	for _, w := range [...]string{
		"FLUSH", "GRANT", "REVOKE", "SET", "OPTIMIZE", "CHECK", "CHECKSUM", "INSTALL", "UNINSTALL", "RESET", "PURGE", "KILL", "USE", "SHOW",
		"LOCK", "UNLOCK", "CACHE", "CHANGE", "START", "STOP", "BACKUP", "SHUTDOWN", "RESTART",
	} {
		if r.peek(w) {
			return true
		}
	}
	return false
}

// peek reports whether the next token is this keyword.
func (r *tokens) peek(word string) bool {
	return len(r.rest) > 0 && r.rest[0].kind == wordToken && strings.EqualFold(r.rest[0].text, word)
}

// accept skips keywords if they are the next tokens, and reports whether they are.
func (r *tokens) accept(words ...string) bool {
	if len(r.rest) < len(words) {
		return false
	}
	for i, w := range words {
		if r.rest[i].kind != wordToken || !strings.EqualFold(r.rest[i].text, w) {
			return false
		}
	}
	r.rest = r.rest[len(words):]
	return true
}

// acceptAny skips the next tokens as long as they are among these keywords.
func (r *tokens) acceptAny(any ...string) {
	for i := 0; i < len(any); i++ {
		if r.accept(any[i]) {
			i = -1
		}
	}
}

// acceptSign skips a punctuation character if it is the next token, and reports whether it is.
func (r *tokens) acceptSign(text string) bool {
	if !r.peekSign(text) {
		return false
	}
	r.rest = r.rest[1:]
	return true
}

// peekSign reports whether the next token is this punctuation character.
func (r *tokens) peekSign(text string) bool {
	return len(r.rest) > 0 && r.rest[0].kind == signToken && r.rest[0].text == text
}

// skip skips one token. If that is an opening bracket, it skips all up to the closing one; if it is a dot, also the
// name after it, which is never a keyword.
func (r *tokens) skip() {
	depth := 0
	for len(r.rest) > 0 {
		switch {
		case r.peekSign("("):
			depth++
		case r.peekSign(")"):
			depth--
		case r.peekSign(".") && len(r.rest) > 1 && r.rest[1].kind != signToken:
			r.rest = r.rest[1:]
		}
		r.rest = r.rest[1:]
		if depth <= 0 {
			return
		}
	}
}

// table reads a name, with its schema.
func (r *tokens) table() (string, bool) {
	first, ok := r.name()
	if !ok {
		return "", false
	}
	if !r.acceptSign(".") {
		return source.FullName(r.schema, first), true
	}
	second, ok := r.name()
	return source.FullName(first, second), ok
}

// savepoint reads the name of a savepoint.
func (r *tokens) savepoint() string {
	name, _ := r.name()
	return strings.ToLower(name)
}

func (r *tokens) name() (string, bool) {
	if len(r.rest) == 0 || r.rest[0].kind != wordToken && r.rest[0].kind != quotedToken {
		return "", false
	}
	name := r.rest[0].text
	r.rest = r.rest[1:]
	return name, true
}

// Outline returns a statement, cut short, without the values in it, which may be confidential.
func Outline(sql string, d Dialect) string {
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
