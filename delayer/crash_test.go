package delayer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

var errCrash = errors.New("the test has crashed the run")

// mode is how a run is ended at a crash point.
type mode string

const (
	failing mode = "failing" // the call fails, the process lives
	ending  mode = "ending"  // the run is ended, the call succeeds
	killing mode = "killing" // from here on, no call of the process has any effect
)

// crash ends a run when it passes a point for the n-th time.
type crash struct {
	mode mode
	at   string
	nth  int

	mu   sync.Mutex
	n    int
	hit  bool
	node *node              // the one that is crashed
	end  context.CancelFunc // of its run
}

func (c *crash) point(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if name != c.at {
		return nil
	}

	c.n++
	if c.n != c.nth {
		return nil
	}

	c.hit = true
	switch c.mode {
	case failing:
		return errCrash
	case killing:
		c.node.kill()
		c.end()
		return errCrash
	default:
		c.end()
		return nil
	}
}

const crashDelay = 400 * time.Millisecond

// scenario sends the application's messages, starting with the first run.
func (s *simulation) scenario() {
	for i := range 6 {
		s.send("products", 1, 4, crashDelay)
		truncate := s.message("products", 0, 0)
		truncate.Op, truncate.Key, truncate.Value = kafkasync.Truncated, nil, []byte(`{"id":null}`)
		if i == 3 {
			s.publish(truncate)
		}
		s.publish(s.message("products", 1, 0), s.message("products", 2, time.Hour))
		s.send("products", 3, 4, crashDelay) // about rows that are in the same batch already
		s.sleep(130 * time.Millisecond)
	}
}

// crashRuns is a series of runs, each resuming where the previous one was ended.
type crashRuns struct {
	*simulation

	crash   *crash
	written chan struct{}
	allowed int // repeats
}

// runOnce starts a new process and runs it until the crash, or until everything is done.
func (r *crashRuns) runOnce(t *testing.T) error {
	n := r.node(nil)
	ctx, end := context.WithCancel(t.Context())
	defer end()
	if !r.crash.hit {
		n.point, r.crash.node, r.crash.end = r.crash.point, n, end
	}

	d := n.make(crashDelay)
	ended := make(chan error, 1)
	go func() { ended <- d.Run(ctx) }()

	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	var err error
	for range 200 {
		select {
		case err = <-ended:
			r.allowed += r.uncommitted()
			return err
		case <-tick.C:
			if r.finished() {
				end()
			}
		}
	}

	end()
	return fmt.Errorf("still running after 20 s: %w", <-ended)
}

// uncommitted returns how many delay messages the next run may repeat: those of messages at or
// after the committed offsets.
func (r *crashRuns) uncommitted() (n int) {
	for _, p := range r.audit().promises {
		at := r.Group(ConsumerGroupName("kafkasync", crashDelay)).Committed("products", p.partition)
		if p.Delay == crashDelay && len(p.delayMessages) > 0 && p.r.Offset >= at {
			n++
		}
	}
	return n
}

// finished reports whether all messages are written, re-sent and committed.
func (r *crashRuns) finished() bool {
	select {
	case <-r.written:
	default:
		return false
	}

	for p, end := range r.pair("products", crashDelay).Ends {
		if at := r.Group(ConsumerGroupName("kafkasync", crashDelay)).Committed("products", int32(p)); at != end {
			return false
		}
	}
	return true
}

// crashAt crashes a run at the point, and starts new runs until all messages are re-sent. If
// accompanied, another node is a member of the group all the time. crashAt reports whether a run
// has passed the point nth times.
func crashAt(t *testing.T, m mode, point string, nth int, accompanied bool) (hit bool) {
	simulate(t, func(t *testing.T, sw *simulation) {
		w := &crashRuns{simulation: sw, crash: &crash{mode: m, at: point, nth: nth}, written: make(chan struct{})}
		w.Session, w.latency = 600*time.Millisecond, 90*time.Millisecond
		w.topic("products", 2, crashDelay)
		w.Group(ConsumerGroupName("kafkasync", crashDelay))

		var other *running
		if accompanied {
			other = w.node(nil).run(crashDelay)
		}
		go func() {
			defer close(w.written)
			w.scenario()
		}()

		runs := 0
		for ; runs < 3 && !w.finished(); runs++ {
			if err := w.runOnce(t); !errors.Is(err, errCrash) && !errors.Is(err, errDead) &&
				!errors.Is(err, context.Canceled) {
				t.Errorf("run %d: got the error %v, want the crash", runs+1, err)
			}
		}
		if other != nil {
			other.stop()
		}

		a := w.audit()
		a.assertCorrect(t)
		if !w.finished() || !accompanied && len(a.repeats) > w.allowed {
			t.Errorf("after %d runs: got finished = %t and %d repeats, want true and at most the %d uncommitted ones",
				runs, w.finished(), len(a.repeats), w.allowed)
		}

		hit = w.crash.hit
		if t.Failed() {
			t.Logf("%s at %q, time %d, accompanied: %t", m, point, nth, accompanied)
		}
	})
	return hit
}

// TestRun_LosesNothingAtAnyCrashPoint ends a member at each of its Kafka calls, before and after
// the call takes effect, in three ways. Every message must get its delay message, in order and not
// early, and only uncommitted messages may be repeated.
func TestRun_LosesNothingAtAnyCrashPoint(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	if crashAt(t, failing, "nowhere", 1, false) {
		t.Error("got a crash at a point that does not exist, want none")
	}

	points := []string{"OpenSink", "Open", "Publish, half"}
	for _, call := range []string{
		"Subscribe", "Poll", "Assign", "Unassign", "Commit", "Committing", "Take", "Survey", "Publish",
	} {
		points = append(points, call+", before", call+", after")
	}

	for _, m := range []mode{failing, ending, killing} {
		for _, point := range points {
			for _, accompanied := range []bool{false, true} {
				often := strings.HasPrefix(point, "Poll") || strings.HasPrefix(point, "Take")
				if often && accompanied {
					continue // there are many of these calls, and another member makes no difference to them
				}

				nth := 1
				for !t.Failed() && crashAt(t, m, point, nth, accompanied) {
					nth++
				}
				if nth == 1 && !t.Failed() {
					t.Errorf("%s: no run came to %q, want every call to be crashed", m, point)
				}
			}
		}
	}
}
