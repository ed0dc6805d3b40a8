package apply

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// combiner holds the small writes that wait for a writer slot. The first to get a slot takes the
// others along, so that they share one visibility check, one load and one request.
//
// Each write has its own goroutine in writeCombined. Suppose that A and B find all slots busy:
//
//  1. A and B add themselves to waiting, and both wait for a slot.
//  2. A gets a slot. It takes the documents of both into one combinedWrite, and wakes B.
//  3. B stops waiting without a slot. It finds that it was taken, and waits for A's write.
//  4. A writes the documents and closes done. A and B return the same result.
//
// Step 2 can race with B in two ways, and mu decides both. If B gets a slot too, the second to call
// combine finds itself taken, and releases its slot unused. If B gives up, it either removes itself
// first, so that A never sees it, or it is taken first, and continues with step 3.
// A write that does not fit into A's is not taken, and keeps waiting for a slot.
type combiner struct {
	mu      sync.Mutex
	waiting []*smallWrite
}

// takeFunc returns at most pace.Small documents, and the commits that must be visible first.
type takeFunc func() ([]*pendingDoc, []source.Commit)

type smallWrite struct {
	take takeFunc
	wake func()
	in   *combinedWrite // nil until it is taken; guarded by combiner.mu
}

type combinedWrite struct {
	work
	abort func()
	done  chan struct{}
	err   error // set before done is closed
}

func (c *combinedWrite) include(d *pendingDoc) {
	if same := c.byID[d.id]; same != nil { // the topic has gained partitions
		same.version = max(same.version, d.version)
	} else {
		c.insert(new(*d))
	}
}

// await returns the write's result. If ctx ends first, it aborts the write and waits for its end.
func (c *combinedWrite) await(ctx context.Context) error {
	defer context.AfterFunc(ctx, c.abort)()
	<-c.done
	return c.err
}

// errWriteAlone means that a combined write was given up, perhaps because of another partition.
var errWriteAlone = errors.New("the documents cannot be written together with others")

// writeCombined writes the documents that take returns when a slot is free: one of writers, which
// may be nil, or the one reserved for small transactions. It gives up if waiting ends before that.
// If ctx ends, as when the partition is revoked, it aborts the write and waits for its end.
// The others in that write then get errWriteAlone, unless it has already succeeded.
func (h *Handler) writeCombined(ctx, waiting context.Context, writers write.Slots, take takeFunc) error {
	waiting, wake := context.WithCancel(waiting)
	defer wake()

	own := &smallWrite{take: take, wake: wake}
	h.combiner.add(own)

	var reserved write.Slots
	if h.isReadByApplications() {
		reserved = h.cfg.SmallSlot
	}

	release, err := wait.Acquire(waiting, writers, reserved)
	if err == nil {
		// The writes that arrive until the mark is read can share it, and so the load.
		h.cfg.Loader.AwaitMarkTime(waiting)

		writing, abort := context.WithCancel(ctx)
		if c := h.combiner.combine(own, abort); c != nil {
			c.err = h.writeIfVisible(writing, &c.work)
			close(c.done)
		}
		abort()
		release()
	}

	// Acquire also fails if another goroutine has taken this write and woken it. Its error
	// therefore counts only if nobody has taken the write.
	c := h.combiner.remove(own)
	if c == nil {
		return err
	}
	return c.await(ctx)
}

func (h *Handler) writeIfVisible(ctx context.Context, w *work) error {
	load := func(from *write.Loader) error {
		_, err := h.loadAndWrite(ctx, from, h.cfg.Writer.WriteLoaded, w.docs)
		return err
	}

	err := h.cfg.Loader.IfVisible(ctx, w.commits, load)
	if errors.Is(err, source.ErrNotVisible) {
		visible, cancel := context.WithTimeout(ctx, overtake.MaxWait)
		defer cancel()
		if err := h.cfg.Loader.AwaitVisible(visible, w.commits); err != nil {
			return errors.Join(errWriteAlone, err)
		}
		err = load(h.cfg.Loader.AtNextMark(ctx))
	}

	if err != nil && ctx.Err() != nil {
		return errWriteAlone
	}
	return err
}

func (c *combiner) add(s *smallWrite) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = append(c.waiting, s)
}

// remove returns the write that has taken s, or nil.
func (c *combiner) remove(s *smallWrite) *combinedWrite {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = slices.DeleteFunc(c.waiting, func(other *smallWrite) bool { return other == s })
	return s.in
}

// combine takes first and the waiting writes that fit. It returns nil if first is already taken.
func (c *combiner) combine(first *smallWrite, abort func()) *combinedWrite {
	c.mu.Lock()
	defer c.mu.Unlock()

	if first.in != nil {
		return nil
	}

	all := &combinedWrite{abort: abort, done: make(chan struct{})}
	for _, s := range append([]*smallWrite{first}, c.waiting...) {
		if s.in != nil || len(all.docs)+pace.Small > pace.Combined {
			continue
		}

		docs, commits := s.take()
		for _, d := range docs {
			all.include(d)
		}
		all.commits = append(all.commits, commits...)

		s.in = all
		s.wake()
	}
	return all
}

// Tail reads the newest messages while the consumer lags, so that small transactions can be written
// ahead of the backlog. group is the name of the generation's consumer group.
func (h *Handler) Tail(ctx context.Context, read overtake.TailFunc, options tail.Options, group string) {
	err := h.smallTxns.Follow(ctx, read, options, func(m *kafkasync.Message) bool {
		id, owner, ok := h.documentOf(m)
		if owner != "" { // package overtake compares keys with the IDs that are being written
			m.Table = h.cfg.Definition.Table
			m.Key = id
		}

		m.Value = nil
		return ok && !m.Routine && (m.For == "" || m.For == group)
	})
	if err != nil { // not fatal: the consumer reports Kafka errors
		h.cfg.Logger.WarnContext(ctx, "the store temporarily cannot prioritize small transactions over its backlog; "+
			"those transactions will wait behind the backlog",
			"err", err)
		wait.For(ctx, overtake.TailDuration)
	}
}

// isReadByApplications reports whether applications read the documents of this generation: it is
// the live generation, or it overwrites the live documents in place.
func (h *Handler) isReadByApplications() bool {
	live := h.cfg.Leader.CachedState().Record.Live
	return h.cfg.Definition.InPlace || live != nil && live.Name == h.cfg.Generation
}

// startOvertaking applies the partition's newest small transactions ahead of w, except to the
// documents in beingWritten. See overtake.Queues.Start.
func (h *Handler) startOvertaking(ctx context.Context, w *work, beingWritten []*pendingDoc) (stop func()) {
	// Each of w's writes waits for an overtaking one, which would wait for a lagging replica.
	if !h.isReadByApplications() || h.cfg.Loader.ReplicaWait() > overtake.MaxWait {
		return func() {}
	}

	b := &overtake.Batch{
		Partition: w.partition,
		Offset:    w.offset,
		Lag:       w.lag,
		Began:     w.began,
		Held:      h.cfg.Writer.IsFailing,
		OnLag:     h.cfg.OnLag,
	}
	for _, d := range beingWritten {
		b.Busy = append(b.Busy, d.id)
	}

	b.Handle = func(waiting context.Context, take func() []kafkasync.Message) error {
		err := h.writeCombined(ctx, waiting, nil, func() ([]*pendingDoc, []source.Commit) {
			edits := work{Handler: h}
			edits.add(take())
			return edits.docs, edits.commits
		})
		if err != nil && waiting.Err() == nil {
			h.cfg.Logger.DebugContext(ctx, "small transactions could not be applied ahead of the backlog; "+
				"they are applied in order instead", "err", err)
		}
		return err
	}

	return h.smallTxns.Start(ctx, b)
}
