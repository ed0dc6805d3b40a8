package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// checkpointObserver polls a cluster's checkpoint through whichever node answers.
type checkpointObserver struct {
	sandboxes []*sandbox
	position  func(position string) (uint64, error)

	mu     sync.Mutex
	epoch  uint64
	maxLSN uint64
	origin string // which node reported maxLSN, and when
	back   []string
}

// inspectTime limits the wait for a node, because a frozen node would block the observer.
const inspectTime = time.Second

func (o *checkpointObserver) inspect(ctx context.Context) (uint64, error) {
	var errs []error
	for _, s := range o.sandboxes {
		lsn, err := o.inspectAt(ctx, s)
		if err == nil {
			return lsn, nil
		}
		errs = append(errs, err)
	}
	return 0, errors.Join(errs...)
}

// inspectAt records a violation if the position has moved backwards. It ignores a leader that does
// not hold the lease yet, which may not have applied the whole Raft log.
func (o *checkpointObserver) inspectAt(ctx context.Context, s *sandbox) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTime)
	defer cancel()

	status, err := s.status(ctx)
	switch {
	case err != nil:
		return 0, err
	case status.Cluster.Leader == "" || status.Pipelines[0].Position == "":
		return 0, errors.New("nobody leads, or nothing is committed")
	}

	p := status.Pipelines[0]
	if p.Holder != status.Cluster.Leader {
		return 0, errors.New("nobody has the lease")
	}
	lsn, err := o.position(p.Position)
	if err != nil {
		return 0, err
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	origin := fmt.Sprintf("epoch %d, held by %s, as %s says that leads, at %s",
		p.Epoch, p.Holder, status.Cluster.Leader, time.Now().Format(time.StampMilli))

	switch {
	case p.Epoch < o.epoch:
		return 0, errors.New("it does not know the newest lease yet")
	case lsn < o.maxLSN:
		o.back = append(o.back, fmt.Sprintf("the position was %s (%s), and went back to %s (%s)",
			formatLSN(o.maxLSN), o.origin, formatLSN(lsn), origin))
	default:
		o.maxLSN, o.origin = lsn, origin
	}
	o.epoch = p.Epoch
	return lsn, nil
}

func (o *checkpointObserver) problems() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.back)
}

// watchCluster is watch for a cluster. If slot is nil, it samples only the checkpoint.
func watchCluster(
	t testing.TB, position func(string) (uint64, error), slot func(context.Context) (uint64, error),
	sandboxes ...*sandbox,
) (*watcher, *checkpointObserver) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	w := &watcher{stop: cancel}
	o := &checkpointObserver{sandboxes: sandboxes, position: position}
	if slot != nil {
		w.every(ctx, 10*time.Millisecond, "the slot", slot)
	}
	w.every(ctx, 50*time.Millisecond, "the checkpoint", o.inspect)
	return w, o
}

// event is an action of the test on a cluster.
type event struct {
	what, which string
	at          time.Time
}

// logOutages logs, for each event, the longest time afterwards in which nothing was published.
func logOutages(t testing.TB, brokers, topic string, events []event) {
	t.Helper()
	var at []time.Time
	readTo(t, brokers, endOffsets(t, brokers, topic), func(r *kgo.Record) { at = append(at, r.Timestamp) })
	slices.SortFunc(at, time.Time.Compare)

	all := map[string][]time.Duration{}
	for i, e := range events {
		until := e.at.Add(20 * time.Second)
		if i+1 < len(events) && events[i+1].at.Before(until) {
			until = events[i+1].at
		}

		last := e.at
		longest := time.Duration(0)
		for _, when := range at {
			if !when.After(e.at) {
				continue
			}
			if when.After(until) && last != e.at { // later silence counts for the next event
				break
			}
			longest = max(longest, when.Sub(last))
			last = when
		}

		all[e.what] = append(all[e.what], longest)
		t.Logf("%s %-50s %5d ms without a message",
			e.at.Format(time.StampMilli), e.what+" "+e.which, longest.Milliseconds())
	}

	for what, times := range all {
		slices.Sort(times)
		if len(times) > 1 {
			t.Logf("%d x %s: %s to %s, median %s",
				len(times), what, times[0].Round(time.Millisecond),
				times[len(times)-1].Round(time.Millisecond), times[len(times)/2].Round(time.Millisecond))
		}
	}
}
