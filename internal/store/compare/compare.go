// Package compare finds and repairs the documents of a generation that differ from the query. A
// Reconciler runs the passes, which read all documents; a verification is one of them. A SpotChecker
// reads only a Sample of the documents.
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
	"github.com/kafkasync/kafkasync/source/tenant"
)

// Config holds what the scans of one generation need.
type Config struct {
	Generation string
	Target     target.Target

	Loader   *write.Loader
	Writer   *write.Writer
	Leader   Leader
	Requests Requests
	Backlog  Backlog
	Pacers   *Pacers
	Meter    *write.Meter
	Sample   *Sample

	MayRun func() error // returns why the query must not run
	// CatchUp returns nil once the store reflects every transaction committed before the call.
	CatchUp func(context.Context) error
	// AwaitMessages is the first part of CatchUp. It returns nil once Kafka has the messages of all
	// transactions committed before a time.
	AwaitMessages func(ctx context.Context, since time.Time) error
	// LossDelay is how long the store's processes need to detect data loss in the target.
	LossDelay time.Duration

	OnRetry   func() // clears the error of the previous attempt at a pass
	OnMissing func() // is called if a background pass misses documents in the target
	// OnRestored may be nil. It is called before a pass that has restored missing documents ends.
	OnRestored func(ctx context.Context)

	Wake   func() // runs the generation's tasks without waiting for the next report
	Logger *slog.Logger
}

// Leader is the connection to the cluster's leader.
type Leader interface {
	target.Leader
	// Poll fetches the leader's current answer.
	Poll(ctx context.Context) (*record.Answer, error)
	// Await blocks until the latest answer meets a condition.
	Await(ctx context.Context, met func(*record.Answer) bool) error
}

// Requests knows which of the leader's requests the process has served.
type Requests interface {
	// Open returns the answer's request of a kind, and whether it has yet to be served.
	Open(answer *record.Answer, kind record.RequestKind) (_ record.LeaderRequest, isOpen bool)
	// Confirm tells the leader that a request is served.
	Confirm(ctx context.Context, request record.LeaderRequest)
}

// Backlog is the generation's position in its topic.
type Backlog interface {
	// AwaitHandled waits until the messages that are now in the topic have been applied.
	AwaitHandled(ctx context.Context) error
	// ReserveVersion returns the version for documents that are loaded after the call.
	ReserveVersion(ctx context.Context) (int64, error)
}

func (c *Config) state() *record.Generation { return c.Leader.CachedState().StateOf(c.Generation) }

func (c *Config) view() target.View { return target.NewView(c.Target.Reader, c.Generation) }

// errScanSuperseded ends a running comparison of the target with the query, because a newer one was
// requested, or the leader has assigned the work to another process.
var errScanSuperseded = errors.New("a newer verification or reconciliation pass has replaced this scan")

// runScan runs a pass or a draw, and returns errScanSuperseded as soon as it is superseded.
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
	return counter.countOnPrimary(ctx, stopAt, documentState.isDocument)
}

func (s *scan) countOnPrimary(ctx context.Context, stopAt int64, counts func(documentState) bool) (n int64, _ error) {
	for cursor := ""; ; {
		var pairs map[string]comparison
		err := s.runThrottledQuery(ctx, func(ctx context.Context) (_ int, err error) {
			pairs, cursor, err = loadPageFrom(ctx, s.cfg.Loader, cursor)
			return len(pairs), err
		})

		for _, p := range pairs {
			if counts(p.want) {
				n++
			}
		}
		if err != nil || cursor == "" || n >= max(stopAt, 1) {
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

// comparison holds two states of one document: as the query returns it, and as the target has it.
type comparison struct{ want, got documentState }

// changedByOtherProgram reports whether another program has written or changed the document.
func (c comparison) changedByOtherProgram() bool { return c.got.exists && c.got.hash == 0 }

type documentState struct {
	exists bool
	hash   uint64
}

// isDocument reports whether the query returns a document that can be built.
func (d documentState) isDocument() bool { return d.exists && d.hash != rejectedHash }

// rejectedHash is the placeholder hash of a document that cannot be built. Real hashes are odd (see
// Hash), so such a document never matches the target's copy.
const rejectedHash = 2

func stateOfLoadedDocument(d *target.Document, rejected map[string]error) documentState {
	switch {
	case rejected[d.ID] != nil:
		return documentState{exists: true, hash: rejectedHash}
	case d.Body != nil:
		return documentState{exists: true, hash: target.Hash(d.Body)}
	}
	return documentState{}
}

// loadExpectedHashes runs the store's query for the given IDs, and returns comparisons in which
// only the field want is set. It omits the documents of failing tenants.
func loadExpectedHashes(ctx context.Context, l *write.Loader, ids []string) (map[string]comparison, error) {
	pairs := make(map[string]comparison, len(ids))
	return pairs, l.Load(ctx, target.NewDocuments(ids, 0), func(loaded []target.Document, rejected map[string]error) error {
		for i := range loaded {
			if id := loaded[i].ID; !tenant.IsFailure(rejected[id]) {
				pairs[id] = comparison{want: stateOfLoadedDocument(&loaded[i], rejected)}
			}
		}
		return nil
	})
}

// readTargetHashes reads each document's hash from the target, and stores it in the document's
// comparison, next to the hash of the query's result.
func (s *scan) readTargetHashes(ctx context.Context, pairs map[string]comparison) error {
	want := make(map[string]uint64, len(pairs))
	for id, p := range pairs {
		if p.want.exists {
			want[id] = p.want.hash
		}
	}
	equal, err := s.cfg.view().MatchHashes(ctx, want)
	if err != nil {
		return err
	}

	var others []string
	for id, p := range pairs {
		if _, ok := equal[id]; ok {
			pairs[id] = comparison{want: p.want, got: p.want}
		} else {
			others = append(others, id)
		}
	}
	if len(others) == 0 {
		return nil
	}

	hashes, err := s.cfg.Target.Reader.DocumentHashes(ctx, s.cfg.Generation, others)
	for id, hash := range hashes {
		pairs[id] = comparison{want: pairs[id].want, got: documentState{exists: true, hash: hash}}
	}
	return err
}

// compareQueryWithTarget returns two hashes for each document: that of the query's result, and
// that of the copy in the target. The target's hashes reflect every write that the target has
// acknowledged, even before an index refresh.
func (s *scan) compareQueryWithTarget(ctx context.Context, ids []string) (map[string]comparison, error) {
	pairs := make(map[string]comparison, len(ids))
	return pairs, s.cfg.Loader.Load(ctx, target.NewDocuments(ids, 0), func(loaded []target.Document, rejected map[string]error) error {
		stored, err := readStates(ctx, s.cfg.view(), target.IDs(loaded))
		for i := range loaded {
			if id := loaded[i].ID; !tenant.IsFailure(rejected[id]) {
				pairs[id] = comparison{want: stateOfLoadedDocument(&loaded[i], rejected), got: stored[id]}
			}
		}
		return err
	})
}

// readStates returns the state of documents in the target, and sees every acknowledged write.
func readStates(ctx context.Context, stored target.View, ids []string) (map[string]documentState, error) {
	hashes, err := stored.Hashes(ctx, ids)
	states := make(map[string]documentState, len(hashes))
	for id, hash := range hashes {
		states[id] = documentState{exists: true, hash: hash}
	}
	return states, err
}
