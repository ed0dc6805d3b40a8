package capture

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
)

// FollowFamilies makes the selector capture the tables that inherit from a table with a rule. No
// stream may be running.
func (pb *Publisher) FollowFamilies(ctx context.Context, conn *pgx.Conn) ([]source.Family, error) {
	w := childWatch{publisher: pb}
	err := w.follow(ctx, conn)
	return w.families, err
}

// FindRulesForHypertables returns a Fault for each hypertable whose rule gets no messages. Such a
// table is still captured: a store that reads it also captures its chunks.
func (pb *Publisher) FindRulesForHypertables(ctx context.Context, conn *pgx.Conn) (map[string]*kafkasync.Fault, error) {
	hypertables, err := catalog.Hypertables(ctx, conn)
	return pb.faultsOfHypertables(hypertables), err
}

func (pb *Publisher) faultsOfHypertables(hypertables []string) map[string]*kafkasync.Fault {
	found := map[string]*kafkasync.Fault{}
	for _, table := range hypertables {
		if pb.selector.Captures(table) && pb.selector.HasConsumers(table) {
			found[table] = &kafkasync.Fault{
				Class: kafkasync.Wait, Kind: faultkind.Hypertable,
				What: table + " is a TimescaleDB hypertable: its rows are in chunks",
				Risk: "Postgres logs the changes under the names of the chunks, so the table's topic gets none",
				Fix:  "set skip: true for " + quote.Name(table) + "; or, if a store reads the table, let no rule match it",
			}
		}
	}
	return found
}

// childWatch follows the tables whose rows are in other tables, for a stream.
type childWatch struct {
	publisher *Publisher
	log       *slog.Logger

	families []source.Family // as of the stream's start
	version  string          // of the catalog at the last look
	problems map[string]error

	hypertables []string // as of the last readFamilies
}

// readFamilies returns the families that the selector should follow.
func (w *childWatch) readFamilies(ctx context.Context, conn *pgx.Conn) (_ []source.Family, err error) {
	if w.hypertables, err = catalog.Hypertables(ctx, conn); err != nil {
		return nil, err
	}

	all, err := catalog.Families(ctx, conn, w.publisher.selector, w.hypertables)
	return w.publisher.selector.SelectFamilies(all), err
}

// follow implements Publisher.FollowFamilies.
func (w *childWatch) follow(ctx context.Context, conn *pgx.Conn) (err error) {
	if w.families, err = w.readFamilies(ctx, conn); err != nil {
		return err
	}

	w.publisher.selector.SetFamilies(w.families)
	return nil
}

// requireSameFamilies returns source.ErrRestart if the selector must follow other tables.
func (w *childWatch) requireSameFamilies(ctx context.Context, conn *pgx.Conn, version string) error {
	if version == w.version {
		return nil
	}

	families, err := w.readFamilies(ctx, conn)
	if err != nil || reflect.DeepEqual(w.families, families) {
		return err
	}

	w.log.InfoContext(ctx, "other tables now inherit from a captured table; restarting the stream")
	return fmt.Errorf("following inheritance: %w", source.ErrRestart)
}

// look updates the problems if the catalog has changed. The families of that version were read
// before.
func (w *childWatch) look(ctx context.Context, version string) {
	if version == w.version {
		return
	}

	problems := map[string]error{}
	for table, fault := range w.publisher.faultsOfHypertables(w.hypertables) {
		if w.problems[table] == nil {
			w.log.WarnContext(ctx, "a table matches a rule, but its changes are not published", "table", table, "err", fault)
		}
		problems[table] = source.RulesOnlyError{Err: fault}
	}

	w.version = version
	w.problems = problems
}
