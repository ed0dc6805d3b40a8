package delayer

import (
	"sync"
	"time"
)

// clockSampleWindow is how long samples of the broker clock are collected before older samples are
// dropped. It is long enough to include a low-latency acknowledgement, and short enough to follow a
// clock adjustment.
const clockSampleWindow = 30 * time.Second

// Clock estimates the brokers' time by correcting the node's time with the timestamps in produce
// acknowledgements. All delayers of a node share one Clock. It is safe for concurrent use.
//
// The node's time is its start time plus the monotonic time elapsed since, so adjusting the wall
// clock has no effect.
type Clock struct {
	now  func() time.Time
	base time.Time

	mu       sync.Mutex
	known    bool
	began    time.Duration // start of the current window, since base
	newest   time.Duration // how far the broker's clock is ahead, at least, in this window
	previous time.Duration // the same for the previous window
}

// NewClock returns a Clock that reads the local time from now, which is time.Now except in tests.
func NewClock(now func() time.Time) *Clock { return &Clock{now: now, base: now()} }

// ObserveBrokerTime records the broker timestamp of a record that has just been acknowledged.
func (c *Clock) ObserveBrokerTime(brokerTimestamp time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	since := c.now().Sub(c.base) // read under the lock, so that it never decreases
	// The broker set the timestamp before the acknowledgement arrived, so this is a lower bound of
	// how far the broker's clock is ahead of the node's. The largest such bound is the most
	// accurate.
	ahead := brokerTimestamp.Sub(c.base.Add(since))

	switch {
	case !c.known:
		c.known = true
		c.began = since
		c.newest = ahead
		c.previous = ahead
	case since-c.began > 2*clockSampleWindow: // all earlier observations are too old
		c.began = since
		c.previous = ahead
		c.newest = ahead
	case since-c.began > clockSampleWindow:
		c.began = since
		c.previous = c.newest
		c.newest = ahead
	default:
		c.newest = max(c.newest, ahead)
	}
}

// clockReading is one reading of the Clock, in Unix milliseconds.
type clockReading struct {
	node   int64 // the node's own time
	broker int64 // the estimated time of the brokers, never ahead of their clock
	known  bool  // the brokers' time has been observed
}

func (c *Clock) readNodeAndBrokerTime() clockReading {
	c.mu.Lock()
	defer c.mu.Unlock()
	node := c.base.Add(c.now().Sub(c.base))
	return clockReading{node: node.UnixMilli(), broker: node.Add(max(c.newest, c.previous)).UnixMilli(), known: c.known}
}

// nowOnRecordClock returns the time to compare a record's timestamp with. For LogAppendTime that
// is the brokers' time. A CreateTime timestamp comes from the unknown clock of another node, so the
// result is the earlier of the brokers' time and this node's time.
func (r clockReading) nowOnRecordClock(isLogAppendTime bool) int64 {
	if isLogAppendTime {
		return r.broker
	}
	return min(r.node, r.broker)
}
