package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// The embedded broker starts empty. How a store's live index catches up then depends on how the
// node stopped:
//
//	stop                         target        start
//	clean (record.CleanStop)     any           resumes at the first offset
//	any other                    readable      one pass writes what differs
//	any other                    write-only    a backfill resends all rows

// UseBroker makes all records refer to the node's new embedded broker, which clears their
// record.CleanStop. It must return before a pipeline acquires its lease, or no store resumes.
func (s *Leader) UseBroker(ctx context.Context) error {
	return s.forEachStore(func(name string) error { return s.lockAndUpdateRecord(ctx, name, s.recordCurrentBroker) })
}

func (s *Leader) recordCurrentBroker(known *record.Record) {
	known.UseBroker(s.cfg.BrokerID, s.started, s.pipelineEpoch)
}

func (s *Leader) pipelineEpoch(pipeline string) uint64 {
	return cluster.PipelineState(s.records, pipeline).Epoch
}

// forEachStore calls do for all stores concurrently, so that Raft batches their writes.
func (s *Leader) forEachStore(do func(name string) error) error {
	records := s.records.Stores()
	var running sync.WaitGroup
	errs := make([]error, len(records))
	i := 0
	for name := range records {
		err := &errs[i]
		running.Go(func() { *err = do(name) })
		i++
	}
	running.Wait()
	return errors.Join(errs...)
}

// lockAndUpdateRecord is like updateRecord, for a caller that does not hold storeState.recordMu.
func (s *Leader) lockAndUpdateRecord(ctx context.Context, name string, edit func(*record.Record)) error {
	h, _ := s.stateOf(name, nil)
	h.recordMu.Lock()
	defer h.recordMu.Unlock()
	_, err := s.updateRecord(ctx, name, edit)
	return err
}

// resumeOnNewBroker sets the offsets of the live index's consumer group on a new broker. The store
// then resumes, or repairs what the lost messages would have changed.
func (d *storeCoordinator) resumeOnNewBroker(ctx context.Context, f *record.Generation) error {
	// Only a process that runs the generation can tell whether its target can be read back.
	if d.report.Definition.Place != f.Definition.Place {
		return nil
	}
	group, topic := record.GroupName(d.cfg.Name, d.name, f.Name), f.Definition.Topic
	// The pipeline has already published the changes of the downtime. A pass would find them too,
	// but its delete guard would withhold a mass delete that the WAL or binlog confirms.
	replays := d.cfg.BrokerID != "" && (f.Resuming || d.report.Verifiable)
	if replays {
		lags, err := d.groups.Reset(ctx, group, topic, consumer.Earliest())
		if err != nil {
			return err
		}
		replays = !firstMessagesExpired(lags)
	}
	if replays && f.Resuming {
		return d.updateGeneration(ctx, f.Name, func(_ *record.Record, f *record.Generation) { f.ResumeWithoutResend() })
	}
	if !replays {
		if _, err := d.groups.Reset(ctx, group, topic, consumer.Latest()); err != nil {
			return err
		}
	}
	if err := d.cancelBackfills(ctx, d.name, []string{f.Name}, d.pipeline); err != nil {
		return err
	}
	if d.report.Verifiable {
		return d.updateGeneration(ctx, f.Name, func(_ *record.Record, f *record.Generation) { f.ReconcileLostMessages() })
	}
	return d.resendAllRows(ctx, f, (*record.Generation).RecordResendBackfill)
}

// firstMessagesExpired reports whether a topic has lost its first messages.
func firstMessagesExpired(lags []consumer.PartitionLag) bool {
	return slices.ContainsFunc(lags, func(l consumer.PartitionLag) bool { return l.Begin > 0 })
}

// StoppedBroker is the embedded broker after the pipelines and the delayers have stopped.
type StoppedBroker interface {
	// HasPendingDelays reports whether a topic has delay messages that were not sent.
	HasPendingDelays(topic string) bool
	// Err returns an error if the broker may have lost messages that it has acknowledged.
	Err() error
}

// DrainStores waits until the stores have handled all messages, and records a record.CleanStop for
// each store that has, so that the next start resumes it. Nothing may publish any more.
func (s *Leader) DrainStores(ctx context.Context, broker StoppedBroker) {
	_ = s.forEachStore(func(name string) error { // it returns only nil
		if err := s.drainStore(ctx, name, broker); err != nil {
			s.log.WarnContext(ctx, "the store has not applied all changes, so the next start reconciles all of its documents",
				"store", name, "err", err)
		}
		return nil
	})
}

func (s *Leader) drainStore(ctx context.Context, name string, broker StoppedBroker) error {
	known, err := decodeRecord(s.records.Store(name))
	f := known.Served
	if err != nil || f == nil || !s.inConfig(name) { // an initial load restarts anyway
		return err
	}
	h, live := s.stateOf(name, nil)
	if len(live) == 0 || f.Resending || known.Broker != s.cfg.BrokerID {
		return errors.New("the store is not following its table yet")
	}
	stop := record.CleanStop{Epoch: s.pipelineEpoch(f.Definition.Pipeline), Delayed: broker.HasPendingDelays(f.Definition.Topic)}
	if stop.Delayed && !live[0].Verifiable { // its pass would resend all rows
		if s.mayLoadBeforeCommitVisible(f) {
			return errors.New("delay messages are pending, and the store relies on them to repair stale reads")
		}
		stop.Delayed = false
	}
	token := (&catchUpWaiter{Leader: s, name: name, state: &h.waits}).issueRequestID(&h.waits.drain)
	err = wait.Until(ctx, func() (bool, error) {
		_, live := s.stateOf(name, nil)
		return slices.ContainsFunc(live, func(r record.Report) bool { return r.Drained == token }), broker.Err()
	})
	if err != nil {
		return fmt.Errorf("applying the remaining messages: %w", err)
	}
	return s.lockAndUpdateRecord(ctx, name, func(stored *record.Record) {
		if served := stored.Served; served != nil && served.Name == f.Name {
			served.CleanStop = &stop
		}
	})
}

// mayLoadBeforeCommitVisible reports whether a generation may load a row before its change is
// visible, so that only the delay message repairs the document. The query that finds related rows
// (touches) does not wait for the commit to become visible.
func (s *Leader) mayLoadBeforeCommitVisible(f *record.Generation) bool {
	m := s.pipelines.Find(f.Definition.Pipeline)
	if m == nil || m.Router.HasRelatedRowRules() && m.Router.RepublishesRows(f.Definition.Table) {
		return true
	}
	db, ok := m.Source.(source.EarlyLoader)
	return ok && db.MayLoadBeforeVisible(cluster.PipelineState(s.records, m.Name).Position)
}
