package capture

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// FindRowsInChildTables returns a Fault for each table whose rule gets no messages, because all the
// rows are in inheriting tables that no rule captures. A hypertable counts even while it is empty.
// Such a table is still captured: a store that reads it also captures its children.
//
// complete is false if a lock kept the function from measuring the tables.
func (pb *Publisher) FindRowsInChildTables(
	ctx context.Context, conn *pgx.Conn,
) (found map[string]*kafkasync.Fault, complete bool, _ error) {
	hypertables, err := catalog.Hypertables(ctx, conn)
	if err != nil {
		return nil, false, err
	}
	children, err := catalog.Children(ctx, conn)
	if err != nil {
		return nil, false, err
	}

	hasRule := func(table string) bool { return pb.selector.Captures(table) && pb.selector.HasConsumers(table) }
	hasChildWithRule := map[string]bool{}
	for _, c := range children {
		hasChildWithRule[c.Parent] = hasChildWithRule[c.Parent] || hasRule(c.Name)
	}
	mayBeSilent := func(table string) bool { return hasRule(table) && !hasChildWithRule[table] }

	found = map[string]*kafkasync.Fault{}
	for _, name := range hypertables {
		if mayBeSilent(name) {
			found[name] = rowsInChildTablesFault(name, "is a TimescaleDB hypertable: its rows are in chunks")
		}
	}

	children = slices.DeleteFunc(children, func(c catalog.Child) bool { return !mayBeSilent(c.Parent) || found[c.Parent] != nil })
	filled, err := catalog.FilledChildrenOfEmptyParents(ctx, conn, children)
	if server.HasSQLState(err, "55P03") {
		return found, false, nil
	}

	for _, c := range filled { // the newest child wins
		found[c.Parent] = rowsInChildTablesFault(c.Parent, "is empty: its rows are in tables that inherit from it, such as "+c.Name)
	}
	return found, true, err
}

func rowsInChildTablesFault(table, where string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("%s %s, and no rule captures these child tables", table, where),
		Risk: "Postgres logs the changes under the names of the child tables, so no change is published",
		Fix: "add a rule that matches the child tables; or set skip: true for " + quote.Name(table) +
			"; or, if a store reads the table, let no rule match it",
	}
}

// childWatchInterval is how often childWatch looks without DDL. A child's first row needs none.
const childWatchInterval = 30 * time.Second

// childWatch keeps the result of FindRowsInChildTables up to date for a stream.
type childWatch struct {
	publisher *Publisher
	log       *slog.Logger

	version  string // of the catalog at the last look
	lookedAt time.Time
	problems map[string]error
}

// look updates the problems if the catalog has changed, or if the interval has passed.
func (w *childWatch) look(ctx context.Context, conn *pgx.Conn, version string) error {
	if version == w.version && time.Since(w.lookedAt) < childWatchInterval {
		return nil
	}

	found, complete, err := w.publisher.FindRowsInChildTables(ctx, conn)
	if err != nil {
		return err
	}
	w.version = version
	w.lookedAt = time.Now()

	problems := map[string]error{}
	if !complete {
		maps.Copy(problems, w.problems)
	}
	for table, fault := range found {
		if w.problems[table] == nil {
			w.log.WarnContext(ctx, "a table matches a rule, but its changes are not published", "table", table, "err", fault)
		}
		problems[table] = source.RulesOnlyError{Err: fault}
	}

	w.problems = problems
	return nil
}
