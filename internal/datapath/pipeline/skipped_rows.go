package pipeline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

const causeMixedTruncate = "the table was truncated, and a truncate could also empty the rows of another database in its topic"

// skippedRows turns changes that must not or cannot be published into gaps, so that one table does
// not stop or harm the others. Examples are a row with a NULL in its key, and a message that is too
// large. The gaps are stored before the checkpoint passes the changes.
type skippedRows struct {
	enabled      bool // see Config.SkipsOddRows
	refusals     *sink.Refusals
	isTopicMixed func(table string) bool
	lease        *runLease
	log          *slog.Logger

	mu      sync.Mutex
	pending map[string]source.Gap // by table, the gaps that are not stored yet
	logged  map[string]string     // by table, the last cause in the log
}

func (p *Pipeline) newSkippedRows(lease *runLease) *skippedRows {
	return &skippedRows{
		enabled:      p.cfg.SkipsOddRows,
		refusals:     &p.refusals,
		isTopicMixed: p.cfg.IsTopicMixed,
		lease:        lease,
		log:          p.log,
		pending:      map[string]source.Gap{},
		logged:       map[string]string{},
	}
}

// skip reports whether a change may be skipped although the router has returned err.
func (s *skippedRows) skip(c *source.Change, err error) bool {
	row, ok := errors.AsType[route.RowError](err)
	if !ok || !s.enabled {
		return false
	}

	s.add(source.Gap{Table: c.Table.Name, Cause: row.What})
	return true
}

// withholdsTruncate reports whether a table's truncate could empty the rows of another database.
// The sweep that then replaces it removes only rows that a consumer cannot load.
func (s *skippedRows) withholdsTruncate(table string, writers OtherWriters) bool {
	if writers != SomeOtherWriter && !s.isTopicMixed(table) {
		return false
	}

	s.add(source.Gap{Table: table, Kind: source.GapTruncate, Cause: causeMixedTruncate})
	return true
}

// skipWaiting reports whether a table's message may be skipped because its topic waits.
func (s *skippedRows) skipWaiting(table string, why *kafkasync.Fault) bool {
	if s.enabled {
		s.add(source.Gap{Table: table, Cause: why.What})
	}
	return s.enabled
}

// withoutRefused removes the messages that Kafka has refused before.
func (s *skippedRows) withoutRefused(msgs []kafkasync.Message) []kafkasync.Message {
	return s.refusals.Filter(msgs, func(m *kafkasync.Message, why string) { s.add(source.Gap{Table: m.Table, Cause: why}) })
}

// publish publishes messages, and returns those that Kafka has not refused. If a refusal leaves
// the sink unusable, it ends the run, and the next run skips the refused messages.
func (s *skippedRows) publish(ctx context.Context, out sink.Sink, msgs []kafkasync.Message) ([]kafkasync.Message, error) {
	for durable := 0; durable < len(msgs); {
		err := out.Publish(ctx, msgs[durable:])
		if err == nil {
			break
		}
		if !s.enabled || !s.refusals.Add(err) {
			return nil, fmt.Errorf("publishing: %w", err)
		}

		partial, isUsable := errors.AsType[*sink.PartialError](err)
		if !isUsable {
			_, refused := kafkasync.FaultOf(err)
			return nil, &kafkasync.Fault{
				Class: kafkasync.Retry,
				What:  refused.What,
				Fix:   "no action is needed yet: the pipeline continues without that message, and records a gap (missed changes) for its table",
			}
		}

		durable += partial.Durable
		rest := s.withoutRefused(msgs[durable:])
		msgs = msgs[:durable+len(rest)]
	}
	return msgs, nil
}

func (s *skippedRows) add(g source.Gap) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if earlier, ok := s.pending[g.Table]; !ok || !earlier.Guarded() {
		s.pending[g.Table] = g
	}

	if s.logged[g.Table] != g.Cause {
		s.logged[g.Table] = g.Cause
		s.log.Warn("skipping a row that cannot be published; the whole table is resent instead", "table", g.Table, "why", g.Cause)
	}
}

// recordGaps stores the gaps of the rows skipped so far. published is the newest position that may
// be committed.
//
// The gap of a new table waits until the table is in the list of captured tables. If the pipeline
// ends before that, the source finds a table with rows, and records a gap itself.
func (s *skippedRows) recordGaps(ctx context.Context, published source.Position) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.pending) == 0 {
		return nil
	}

	captured := slicesx.Set(source.TablesOf(s.lease.CapturedTables()))
	tables := slicesx.Filter(slices.Sorted(maps.Keys(s.pending)), func(table string) bool { return captured[table] })
	if len(tables) == 0 {
		return nil
	}

	gaps := slicesx.Map(tables, func(table string) source.Gap {
		g := s.pending[table]
		g.To = published
		return g
	})
	if err := s.lease.recordGaps(ctx, gaps); err != nil {
		return err
	}

	maps.DeleteFunc(s.pending, func(table string, _ source.Gap) bool { return captured[table] })
	return nil
}
