package node

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// managedPipeline is a pipeline of this node's file, with its source, its status and its supervisor.
type managedPipeline struct {
	name       string
	status     *pipeline.Status
	topics     func(tables []string) ([]route.Topic, error)
	router     *route.Router
	source     database
	slotless   bool // the database has no replication slots
	captures   func(table string) bool
	mentions   func(table string) bool // whether a rule matches the table, even if only to skip it
	supervisor *supervisor
	backfills  *backfills
	schemas    *schemas
	outlet     *atomic.Pointer[pipeline.Outlet] // of the run; holds nil while there is none
}

// withOutlet returns a function that keeps the outlet of a run for as long as beside runs.
func withOutlet(kept *atomic.Pointer[pipeline.Outlet], beside func(context.Context, *pipeline.Outlet) error) func(context.Context, *pipeline.Outlet) error {
	return func(ctx context.Context, out *pipeline.Outlet) error {
		kept.Store(out)
		defer kept.Store(nil)
		return beside(ctx, out)
	}
}

// tables returns the names of the covered tables, without those whose coverage is interrupted.
func tables(covered []source.Coverage) []string {
	var names []string
	for _, c := range covered {
		if c.Until == "" {
			names = append(names, c.Table)
		}
	}
	return names
}

// destinations returns the topic of each of the tables that has one, and what the others touch.
func destinations(router *route.Router, tables []string) (topics map[string]string, touchesOnly map[string][]string) {
	topics, touchesOnly = make(map[string]string, len(tables)), map[string][]string{}
	for _, table := range tables {
		if router.Unpublished(table) {
			touchesOnly[table] = router.Touched(table)
		}
	}
	found, _ := router.Topics(tables) // the pipeline itself fails if a table has no topic
	for _, t := range found {
		for _, table := range t.Tables {
			if touchesOnly[table] == nil {
				topics[table] = t.Name
			}
		}
	}
	return topics, touchesOnly
}

// uncovered lists the tables of which the source says that changes may be missing, with the reason.
func uncovered(s database) []api.Uncovered {
	var list []api.Uncovered
	why := s.Uncovered()
	for _, table := range slices.Sorted(maps.Keys(why)) {
		list = append(list, api.UncoveredOf(table, why[table]))
	}
	return list
}

// withdraw returns the statements that end the publishing of a forgotten table. An operator has to run them:
// forget does not change the publication.
func (m *managedPipeline) withdraw(table string) []string {
	if statement := m.source.Withdraw(table); statement != "" {
		return []string{statement}
	}
	return nil
}

// leftBehind returns the statements that remove what the pipeline may have made before the file was changed, given its position:
// an earlier slot, or all that it had on a Postgres if it reads another kind of database now.
func (m *managedPipeline) leftBehind(ctx context.Context, at source.Position) ([]string, error) {
	if m.slotless {
		return remainsOf(m.name, at), nil
	}
	statements, err := m.source.Outdated(ctx)
	if err != nil {
		return nil, fmt.Errorf("looking for an earlier slot of pipeline %s: %w", m.name, err)
	}
	return statements, nil
}

// pipelineSink is the sink of a pipeline. It shows and logs when the pipeline waits for Kafka.
type pipelineSink struct {
	*kafka.Sink

	stall *stall
}

func openSink(ctx context.Context, cfg kafka.Config, o kafka.Options, status *pipeline.Status) (sink.Sink, error) {
	s := &stall{status: status, log: o.Logger}
	o.Notify = s.notify
	opened, err := kafka.Open(ctx, cfg, o)
	if err != nil {
		return nil, err
	}
	return pipelineSink{opened, s}, nil
}

// Close closes the sink. It may still wait for Kafka then, so the end of the wait is not logged.
func (p pipelineSink) Close() error {
	p.stall.closing = true
	return p.Sink.Close()
}

// stall is what a sink has said of its wait for Kafka. The goroutine that owns the sink owns it too.
type stall struct {
	status  *pipeline.Status
	log     *slog.Logger
	waiting bool
	closing bool
}

// notify is called with the error while the sink waits for Kafka, and with nil afterwards, also if it is closed meanwhile. Each call updates
// the status, but only the beginning and the end of a wait are logged: the error's text changes from second to second.
func (s *stall) notify(err error) {
	s.status.Stalled(err)
	if s.waiting == (err != nil) {
		return
	}
	s.waiting = err != nil
	switch {
	case s.waiting:
		s.log.Warn("the pipeline waits for Kafka", "err", err)
	case !s.closing:
		s.log.Info("the pipeline no longer waits for Kafka")
	}
}
