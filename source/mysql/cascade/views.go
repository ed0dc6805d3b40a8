package cascade

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// A read view serves a parent's delete only if it was opened before that delete, and no earlier
// than the delta begins. Deletes come unannounced, so views are opened in advance, and replaced as
// the stream advances. This keeps the delta small and the purge going. If the stream lags, the few
// views are spread over the lag.

const (
	maxViews      = 4
	viewInterval  = time.Second     // between two views, while the stream keeps up
	idleInterval  = 5 * time.Second // likewise, while nothing is written
	tendInterval  = 100 * time.Millisecond
	maxRetryPause = 30 * time.Second
	// openPause follows each new view. It bounds the load if views keep becoming useless.
	openPause = 25 * time.Millisecond
)

// watermark is a place between two transactions, up to which the stream has found all cascades.
type watermark struct {
	number uint64 // of the last change before it
	at     binlog.Position

	needed uint64 // a view must show the changes up to this number, because the delta lacks them
	wanted uint64 // likewise, for some of the components
}

// pool keeps views open for the stream, which takes one for each round of lookups.
type pool struct {
	server   server.Pinned
	lockTime time.Duration
	gate     *gate
	wake     chan struct{}

	// These belong to tend.
	control connection
	idle    []connection

	mu        sync.Mutex
	views     []*view // the oldest first
	watermark watermark
	opening   uint64 // what the next view will show, if it is being opened; else noViews
	problem   error  // why the last view could not be opened
}

// noViews is a number that no view shows.
const noViews = math.MaxUint64

func newPool(s server.Pinned, lockTime time.Duration, g *gate) *pool {
	return &pool{
		server:    s,
		lockTime:  lockTime,
		gate:      g,
		wake:      make(chan struct{}, 1),
		control:   connection{server: s},
		watermark: watermark{needed: noViews},
		opening:   noViews,
	}
}

// advance notes the stream's progress, and returns the number up to which all views show changes.
func (p *pool) advance(m watermark) (seen uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.watermark = m
	wakes := p.wantsView()

	seen = min(m.number, p.opening)
	for _, v := range p.views {
		seen = min(seen, v.seen)
		v.rests = !v.lockedSince.IsZero()
		wakes = wakes || v.rests
	}

	if wakes {
		wait.Notify(p.wake)
	}
	return seen
}

// take returns the oldest view that shows the changes up to a number, and nothing beyond a
// position. It returns nil if there is none.
func (p *pool) take(needed uint64, before binlog.Position) *view {
	p.mu.Lock()
	defer p.mu.Unlock()

	for i, v := range p.views {
		if v.seen >= needed && time.Now().Before(v.expires) && before.HasReached(v.end) {
			// The stream gets a copy, so that the pool can continue reading the original.
			v.taken, v.rests = true, false
			p.views[i] = new(*v)
			return v
		}
	}

	return nil
}

// giveBack returns a view that take has returned. It ends a view that has failed.
func (p *pool) giveBack(v *view, failed bool) {
	if failed {
		v.close()
		v.expires = time.Time{}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	v.taken = false
	p.views[slices.IndexFunc(p.views, func(other *view) bool { return other.taken })] = v
	if failed || p.wantsView() {
		wait.Notify(p.wake)
	}
}

// run tends the views until ctx ends.
func (p *pool) run(ctx context.Context) {
	for failures := 0; ctx.Err() == nil; {
		if p.tend(ctx) != nil {
			failures++
			if views, _ := p.describe(); views > 0 { // one of them may have to be ended soon
				failures = 1
			}
			wait.For(ctx, wait.Backoff(failures, p.lockTime/2, maxRetryPause))
			continue
		}
		failures = 0

		select {
		case <-p.wake:
		case <-time.After(tendInterval):
		case <-ctx.Done():
		}
	}
}

// close ends all views. Neither run nor the stream may be using the pool.
func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, v := range p.views {
		v.close()
	}
	p.views = nil
	p.disconnect()
}

// disconnect closes the connections that have no view.
func (p *pool) disconnect() {
	for i := range p.idle {
		p.idle[i].close()
	}

	p.idle = nil
	p.control.close()
}

// tend ends the views that are of no more use, and opens those that are due.
func (p *pool) tend(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	for {
		for _, v := range p.removeSpentViews() {
			p.retire(ctx, v)
		}

		if p.isOff() {
			p.disconnect()
			return nil
		}

		m, wanted := p.beginOpening()
		if !wanted {
			return nil
		}

		v, err := p.open(ctx, m)
		p.gate.observeError(err)
		if kept := p.endOpening(v, err); err == nil && !kept {
			p.retire(ctx, v)
		}
		if err != nil || !wait.For(ctx, openPause) {
			return err
		}
	}
}

// needed returns the number up to which a view must show the changes.
func (p *pool) needed() uint64 {
	if !p.gate.isOpen() {
		return noViews
	}
	return p.watermark.needed
}

// isOff reports whether no view is of use. Then none has a problem.
func (p *pool) isOff() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.needed() != noViews {
		return false
	}
	p.problem = nil
	return true
}

// retire ends a view that is not in the pool, and keeps its connection for the next one.
func (p *pool) retire(ctx context.Context, v *view) {
	if v.finish(ctx); v.session != nil {
		p.idle = append(p.idle, v.connection)
	}
}

// spares is how many unused views should be ready. MariaDB uses each one up, and a second one
// bridges the time until the stream has reached a new one.
func (p *pool) spares() int {
	if p.server.Server.Flavour == server.MariaDB {
		return 2
	}
	return 1
}

func (p *pool) removeSpentViews() (spent []*view) {
	p.mu.Lock()
	defer p.mu.Unlock()

	ready := 0
	for i, v := range slices.Backward(p.views) {
		isReady := v.lockedSince.IsZero() && p.watermark.at.HasReached(v.end)
		isSurplus := isReady && ready >= p.spares()
		holdsNeedlessLock := v.rests && ready > 0
		isSpent := v.seen < p.needed() || !time.Now().Before(v.expires) || isSurplus || holdsNeedlessLock

		switch {
		case v.taken:
		case isSpent:
			spent = append(spent, v)
			p.views = slices.Delete(p.views, i, i+1)
		case isReady:
			ready++
		}
	}

	return spent
}

// wantsView reports whether another view should be opened. The further the stream lags, the wider
// the views are spaced, so that the few of them span the lag.
func (p *pool) wantsView() bool {
	if p.watermark.number < p.needed() {
		return false
	}

	unused := slicesx.Filter(p.views, func(v *view) bool { return v.seen >= p.watermark.needed && v.lockedSince.IsZero() })
	if len(unused) < p.spares() {
		return true
	}

	ahead := slicesx.Filter(unused, func(v *view) bool { return !p.watermark.at.HasReached(v.end) })

	switch newest := unused[len(unused)-1]; {
	case len(ahead) == 0 && newest.seen < p.watermark.wanted:
		return true
	case len(ahead) == 0 && newest.end.HasReached(p.watermark.at):
		return time.Since(newest.opened) >= idleInterval
	default:
		return time.Since(newest.opened) >= viewInterval<<len(ahead)
	}
}

func (p *pool) beginOpening() (m watermark, wanted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.views) >= maxViews || !p.wantsView() {
		return m, false
	}

	p.opening = p.watermark.number
	return p.watermark, true
}

// endOpening adds a new view to the pool, unless it has become useless while it was opened.
func (p *pool) endOpening(v *view, err error) (kept bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.opening = noViews
	p.problem = err
	if err != nil || v.seen < p.needed() {
		return false
	}

	p.views = append(p.views, v)
	return true
}

// open returns a view that shows everything up to a watermark. Its boundaries are read on another
// connection, because inside a view MariaDB reports the view's own position.
func (p *pool) open(ctx context.Context, m watermark) (*view, error) {
	err := p.control.use(ctx, func(c *server.Session) error { return awaitVisible(ctx, c, m.at) })
	if err != nil {
		return nil, err
	}

	v := &view{connection: connection{server: p.server}, lockTime: p.lockTime, seen: m.number}
	if n := len(p.idle); n > 0 {
		v.connection, p.idle = p.idle[n-1], p.idle[:n-1]
	}
	if err := v.begin(ctx); err != nil {
		return nil, err
	}

	err = p.control.use(ctx, func(c *server.Session) (err error) {
		v.end, err = c.EndOfBinlog(ctx)
		return err
	})
	if err != nil {
		v.close()
		return nil, err
	}

	return v, nil
}

// hindrance returns what keeps the pool from having views, or nil.
func (p *pool) hindrance() *hindrance {
	if h := p.gate.hindrance(); h != nil {
		return h
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.problem == nil || len(p.views) > 0 {
		return nil
	}
	return &hindrance{
		why: "no read view can be opened",
		err: p.problem,
		fix: faults.Fix{Text: "let the database user open six more connections, and see that the server commits its transactions"},
	}
}

// describe returns the number of open views, and the age of the oldest.
func (p *pool) describe() (views int, oldest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.views) > 0 {
		oldest = time.Since(p.views[0].opened)
	}
	return len(p.views), oldest
}
