package simnet

import (
	"sync/atomic"
	"time"
)

// Fault slows down or holds back the data between one host and all others. No data is lost and no
// connection is reset, because TCP resends: what was held back arrives once the fault ends.
type Fault struct {
	Host  string
	Delay time.Duration // added in each direction
	// With one of these, the fault is a one-way partition. With both, the host looks frozen.
	HoldSent, HoldReceived bool

	hits  atomic.Int64
	ended chan struct{}
}

// Hits returns how often the fault has kept data from arriving.
func (f *Fault) Hits() int64 { return f.hits.Load() }

// Inject starts a fault, which also affects the open connections. The caller must end it, or the
// goroutines of those connections never exit.
func (n *Network) Inject(f *Fault) (end func()) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.faults == nil {
		n.faults = map[*Fault]bool{}
	}
	f.ended = make(chan struct{})
	n.faults[f] = true

	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()

		delete(n.faults, f)
		close(f.ended)
	}
}

// direction is one half of a connection.
type direction struct {
	link             *link
	sender, receiver string
}

// awaitArrival blocks until no fault keeps back the data that was sent at the given time.
func (d direction) awaitArrival(sent time.Time) {
	for f := d.obstacle(sent); f != nil; f = d.obstacle(sent) {
		f.hits.Add(1)

		var due <-chan time.Time
		if !d.isHeldBy(f) {
			due = time.After(time.Until(sent.Add(f.Delay)))
		}
		select {
		case <-due:
		case <-f.ended:
		}
	}
}

// obstacle returns a fault that keeps back the data that was sent at the given time, or nil.
func (d direction) obstacle(sent time.Time) *Fault {
	if !d.link.isBetweenHosts() {
		return nil
	}

	n := d.link.network
	n.mu.Lock()
	defer n.mu.Unlock()

	for f := range n.faults {
		delays := (f.Host == d.sender || f.Host == d.receiver) && time.Since(sent) < f.Delay
		if delays || d.isHeldBy(f) {
			return f
		}
	}
	return nil
}

func (d direction) isHeldBy(f *Fault) bool {
	return f.HoldSent && f.Host == d.sender || f.HoldReceived && f.Host == d.receiver
}
