package cascade

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

const (
	maxViews     = 4
	viewInterval = time.Second // between two views, while the stream keeps up
	tendInterval = 100 * time.Millisecond
	// openPause follows each new view. It bounds the load if views keep becoming useless.
	openPause = 25 * time.Millisecond
)

// mark is a place between two transactions, up to which the stream has traced all cascades.
type mark struct {
	number uint64 // of the last change before it
	at     binlog.Position
}

// pool keeps views open for the stream, which takes one for each round of lookups.
type pool struct {
	server   server.Pinned
	lockTime time.Duration
	wake     chan struct{}

	// These belong to tend.
	control connection
	idle    []connection

	mu      sync.Mutex
	views   []*view // the oldest first
	mark    mark
	needed  uint64 // a view must show the changes up to this number, because the memory lacks them
	opening uint64 // what the next view will show, if it is being opened; else noViews
	problem error  // why the last view could not be opened
}

// noViews is a number that no view shows.
const noViews = math.MaxUint64

func newPool(s server.Pinned, lockTime time.Duration) *pool {
	return &pool{
		server:   s,
		lockTime: lockTime,
		wake:     make(chan struct{}, 1),
		control:  connection{server: s},
		needed:   noViews,
		opening:  noViews,
	}
}

// advance notes the stream's progress, and returns the number up to which all views show changes.
func (p *pool) advance(m mark, needed uint64) (seen uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.mark = m
	p.needed = needed
	if p.wantsView() {
		wait.Notify(p.wake)
	}

	seen = min(m.number, p.opening)
	for _, v := range p.views {
		seen = min(seen, v.seen)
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
			v.taken = true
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
	for ctx.Err() == nil {
		if p.tend(ctx) != nil {
			wait.For(ctx, p.lockTime/2) // no longer, because a view may have to be ended
			continue
		}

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
	for i := range p.idle {
		p.idle[i].close()
	}

	p.control.close()
	p.views, p.idle = nil, nil
}

// tend ends the views that are of no more use, and opens those that are due.
func (p *pool) tend(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	for {
		for _, v := range p.removeSpentViews() {
			p.retire(ctx, v)
		}

		m, wanted := p.beginOpening()
		if !wanted {
			return nil
		}

		v, err := p.open(ctx, m)
		if kept := p.endOpening(v, err); err == nil && !kept {
			p.retire(ctx, v)
		}
		if err != nil || !wait.For(ctx, openPause) {
			return err
		}
	}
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
		isReady := v.lockedSince.IsZero() && p.mark.at.HasReached(v.end)
		isSpent := v.seen < p.needed || !time.Now().Before(v.expires) || isReady && ready >= p.spares()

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
	if p.mark.number < p.needed {
		return false
	}

	unused := slicesx.Filter(p.views, func(v *view) bool { return v.seen >= p.needed && v.lockedSince.IsZero() })
	if len(unused) < p.spares() {
		return true
	}

	ahead := slicesx.Filter(unused, func(v *view) bool { return !p.mark.at.HasReached(v.end) })
	return time.Since(unused[len(unused)-1].opened) >= viewInterval<<len(ahead)
}

func (p *pool) beginOpening() (m mark, wanted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.views) >= maxViews || !p.wantsView() {
		return m, false
	}

	p.opening = p.mark.number
	return p.mark, true
}

// endOpening adds a new view to the pool, unless it has become useless while it was opened.
func (p *pool) endOpening(v *view, err error) (kept bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.opening = noViews
	p.problem = err
	if err != nil || v.seen < p.needed {
		return false
	}

	p.views = append(p.views, v)
	return true
}

// open returns a view that shows everything up to a mark. Its boundaries are read on another
// connection, because inside a view MariaDB reports the view's own position.
func (p *pool) open(ctx context.Context, m mark) (*view, error) {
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
		v.end, err = capture.EndOfBinlog(ctx, c)
		return err
	})
	if err != nil {
		v.close()
		return nil, err
	}

	return v, nil
}

// describe returns the number of open views, the age of the oldest, and the pool's problem.
func (p *pool) describe() (views int, oldest time.Duration, problem error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.views) > 0 {
		oldest = time.Since(p.views[0].opened)
	}
	return len(p.views), oldest, p.problem
}
