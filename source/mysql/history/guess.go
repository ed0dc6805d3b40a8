package history

import (
	"cmp"
	"context"
	"maps"
	"reflect"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/migration"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Stamp says when the server has answered a question about its tables. The zero Stamp is older than
// any statement.
type Stamp struct{ at binlog.Position }

// NewStamp returns the stamp for all that a session has been told so far.
func NewStamp(ctx context.Context, c *server.Session) (Stamp, error) {
	at, err := c.EndOfBinlog(ctx)
	return Stamp{at}, err
}

// IsTooNew reports whether an answer may already show the result of the current statement. It was
// then no answer for the transactions before it.
func (t *Tables) IsTooNew(s Stamp) bool { return s.at.HasReached(t.Cursor.CurrentTransaction()) }

// IsAhead reports whether the stream has yet to read a transaction that an answer may show.
func (t *Tables) IsAhead(s Stamp) bool { return !hasPassed(t.Cursor.ReadPosition(), s.at) }

// guess records what rows have taken from the catalog, which was asked before a position. The
// record is stored, because the statement that refutes it may be read only after a restart.
func (t *Tables) guess(table string, until binlog.Position, g definition.Guess) {
	g.Until = until.Encode()
	if earlier := t.openGuess(table); earlier != nil {
		g.Layout = g.Layout || earlier.Layout
		g.UniqueIndex = g.UniqueIndex || earlier.UniqueIndex
		g.Spared = cmp.Or(g.Spared, earlier.Spared)
		g.Completed = slicesx.SortedSet(g.Completed, earlier.Completed)
		g.Published = slicesx.SortedSet(g.Published, earlier.Published)

		if at, err := binlog.ParsePosition(earlier.Until); err == nil && at.HasReached(until) {
			g.Until = earlier.Until
		}
	}

	if !reflect.DeepEqual(&g, t.definitions.Guesses[table]) {
		t.definitions.PutGuess(table, &g)
	}
}

// openGuess returns a table's guess if the current statement could refute it, or else nil.
func (t *Tables) openGuess(table string) *definition.Guess {
	g := t.definitions.Guesses[table]
	if g == nil {
		return nil
	}

	if at, err := binlog.ParsePosition(g.Until); err != nil || !t.IsTooNew(Stamp{at}) {
		return nil
	}
	return g
}

// checkGuess judges a migration against a table's guess. One gap is enough for a refuted guess.
func (t *Tables) checkGuess(j *migration.Judge, c Change) {
	g := t.openGuess(c.Table)
	if g == nil {
		return
	}

	for _, statement := range c.Statements {
		j.CheckGuess(g, statement, c.Published)
	}
	if j.Verdict.Cause != "" && g.Spared == "" {
		delete(t.definitions.Guesses, c.Table)
	}
}

// checkSparedGap is called for the rows of a table. It records the gap that the table was spared
// for being empty, if the table was emptied only by such rows.
func (t *Tables) checkSparedGap(ctx context.Context, table string) error {
	g := t.openGuess(table)
	if g == nil || g.Spared == "" {
		return nil
	}

	rest := *g
	rest.Spared = ""
	t.definitions.PutGuess(table, &rest)

	_, err := t.Gaps.RequestBackfill(ctx, source.Gap{Table: table, Kind: source.GapColumns, Cause: g.Spared}, true)
	return err
}

// forgetProvenGuesses drops the guesses whose positions the stream has reached.
func (t *Tables) forgetProvenGuesses() {
	if len(t.definitions.Guesses) == 0 {
		return
	}

	position := t.Cursor.ReadPosition()
	proven := map[source.Position]bool{} // many tables may share a position

	maps.DeleteFunc(t.definitions.Guesses, func(_ string, g *definition.Guess) bool {
		if _, isKnown := proven[g.Until]; !isKnown {
			at, err := binlog.ParsePosition(g.Until)
			proven[g.Until] = err != nil || hasPassed(position, at)
		}
		return proven[g.Until]
	})
}

// hasPassed reports whether a stream has reached a position, or never will.
func hasPassed(stream, at binlog.Position) bool {
	isComparable := at.Kind == stream.Kind && at.File.Server == stream.File.Server
	return !isComparable || stream.HasReached(at)
}
