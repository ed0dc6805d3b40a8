// Package compare finds and repairs the documents of a generation that differ from the query. A
// Reconciler runs the passes, and a Verifier runs 'store verify'. Both use a scan.
package compare

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// Config holds what the scans of one generation need.
type Config struct {
	Generation string
	Target     target.Target
	Loader     *write.Loader
	Writer     *write.Writer
	Leader     Leader
	Backlog    Backlog
	Pacers     *Pacers
	Meter      *write.Meter
	MayRun     func() error // returns why the query must not run
	// CatchUp returns nil once the store reflects every transaction committed before the call.
	CatchUp func(context.Context) error
	// LossDelay is how long the store's processes need to detect data loss in the target.
	LossDelay time.Duration
	OnRetry   func() // clears the error of the previous attempt at a pass
	Logger    *slog.Logger
}

// Leader is the connection to the cluster's leader.
type Leader interface {
	target.Leader
	// Poll fetches the leader's current answer.
	Poll(ctx context.Context) (*record.Answer, error)
	// Await blocks until the latest answer meets a condition.
	Await(ctx context.Context, met func(*record.Answer) bool) error
}

// Backlog is the generation's position in its topic.
type Backlog interface {
	// AwaitHandled waits until the messages that are now in the topic have been applied.
	AwaitHandled(ctx context.Context) error
	// AwaitCommitted also waits until their offsets are committed.
	AwaitCommitted(ctx context.Context) error
	// ReserveVersion returns the version for documents that are loaded after the call.
	ReserveVersion(ctx context.Context) (int64, error)
}

func (c *Config) state() *record.Generation { return c.Leader.CachedState().StateOf(c.Generation) }

func (c *Config) view() target.View { return target.NewView(c.Target.Reader, c.Generation) }

// runScan runs a pass or verification, and returns errScanSuperseded as soon as it is superseded.
// That also interrupts a throttling pause, which can last minutes.
func runScan(ctx context.Context, leader Leader, run func(context.Context) error, superseded func() bool) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		if leader.Await(running, func(*record.Answer) bool { return superseded() }) == nil {
			cancel(errScanSuperseded)
		}
	})
	err := run(running)
	if err != nil && errors.Is(context.Cause(running), errScanSuperseded) {
		return errScanSuperseded
	}
	return err
}

// Count counts the documents that a loader's query returns on the primary. It reads page by page,
// and stops early once it has counted at least max(stopAt, 1) documents.
func Count(ctx context.Context, loader *write.Loader, leader Leader, stopAt int64) (int64, error) {
	pace := newScanPacer(1)
	counter := scan{cfg: &Config{Loader: loader, Leader: leader}, pacer: func() *pacer { return pace }}
	return counter.countOnPrimary(ctx, stopAt, func(d documentState) bool { return d.exists && d.hash != rejectedHash })
}

func (s *scan) countOnPrimary(ctx context.Context, stopAt int64, counts func(documentState) bool) (n int64, _ error) {
	for page := (tablePage{}); ; {
		cursor := page.next
		err := s.runThrottledQuery(ctx, func(ctx context.Context) (int, error) { return page.load(ctx, s.cfg.Loader, cursor) })
		for _, p := range page.comparisons {
			if counts(p.want) {
				n++
			}
		}
		if err != nil || page.next == "" || n >= max(stopAt, 1) {
			return n, err
		}
	}
}

// Document compares the stored document with body, which is nil if the query returns none. edited
// is set if another program has written the stored document.
func Document(ctx context.Context, stored target.View, id string, body []byte) (differs, edited bool, _ error) {
	states, err := readStates(ctx, stored, []string{id})
	pair := comparison{want: stateOfLoadedDocument(&target.Document{Body: body}, nil), got: states[id]}
	return pair.want != pair.got, pair.changedByOtherProgram(), err
}
