package group

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// Work is what a member does in its own way. The goroutine that uses the Assignment calls the functions.
type Work[P any] struct {
	// Begin decides where partitions are read from. found are those to be read, and all is every partition of their topics. It returns an offset
	// and a P for each of found.
	Begin func(ctx context.Context, found []*Partition, all []Partition) ([]rdkafka.Place, []P, error)
	// Open gives a partition its records, from that offset on.
	Open func(p P, feed Feed)
	// Done returns for each partition the offset before which nothing is left to do, with a note. A negative offset is not committed.
	Done func(partitions []P) []rdkafka.Place
	// Stop has a partition begin nothing more, and reports whether something of it is still under way: a call of a handler, or messages that are
	// not acknowledged.
	Stop func(p P) (busy bool)
	// Drop closes the feed of a partition that is given back.
	Drop func(p P)
	// Divide is called when the member has got other partitions.
	Divide func()

	Explain func(error) error // says what to do about an error of Kafka
	Show    func(error)       // shows in the status why the group does not go on; nil: it does

	Grace time.Duration // how long a partition that is taken away may be busy
	Every time.Duration // the time between two commits: it bounds what is done again after a crash
	// Surveys is how many offset polls in a row must find a partition stalled: a new leader, or a broker that starts, takes a while until
	// it is asked for records.
	Surveys int
}

// RetryError is an error of Work.Begin after which the partitions wait, and Begin is called again, as after a transient error of Kafka.
type RetryError struct{ Err error }

func (e *RetryError) Error() string { return e.Err.Error() }

func (e *RetryError) Unwrap() error { return e.Err }

// Assignment holds the partitions of a member: it takes over those that the group assigns, commits what is done of them, and gives them back.
// One goroutine owns it.
type Assignment[P any] struct {
	Partitions map[rdkafka.PartitionKey]P
	// Last has the last known offset of each partition, with its note, also of partitions that others read. See recall.
	Last map[rdkafka.PartitionKey]rdkafka.Place

	Lost       bool      // partitions were lost, as when the session ends, and none was assigned since
	Committing bool      // a commit has not been answered yet
	Confirmed  time.Time // when the last commit was sent that the group has accepted from this member

	member Client
	work   Work[P]
	log    *slog.Logger

	waiting *waiting
	leaving *leaving[P]

	nextCommit time.Time // when the next commit is due
	settled    bool      // the last call of Commit has found nothing to commit, so Turn need not return at nextCommit
	sentAt     time.Time // when the last commit was sent
	all        bool      // the next commit sends all offsets, not only those that have changed

	standing map[rdkafka.PartitionKey]standstill
}

// standstill says how many offset polls in a row have found that records of a partition are not fetched, and when the first did.
type standstill struct {
	offset int64 // at which it stands
	polls  int
	since  time.Time
}

// waiting holds partitions that the group has assigned to this member and that are not read yet.
type waiting struct {
	places  []rdkafka.Place
	retryAt time.Time // set when it is not known yet where the partitions begin: when to ask again
	tries   int
}

// leaving holds partitions that are given back once nothing of them is under way any more, or at the deadline.
type leaving[P any] struct {
	places     []rdkafka.Place
	partitions []P // those of places that are being read
	deadline   time.Time
	lost       bool // another member may have the partitions already
}

// NewAssignment returns the assignment of a new member, without partitions. last is the Last of the process's member before.
func NewAssignment[P any](member Client, work Work[P], last map[rdkafka.PartitionKey]rdkafka.Place, log *slog.Logger) *Assignment[P] {
	return &Assignment[P]{Partitions: map[rdkafka.PartitionKey]P{}, Last: last, member: member, work: work, log: log, standing: map[rdkafka.PartitionKey]standstill{}}
}

// Turn waits up to limit for the next event of the group, after it has given back and taken over the partitions for which that is possible
// now. It returns an error that Kafka has reported and that does not end the membership as said.
func (a *Assignment[P]) Turn(ctx context.Context, limit time.Duration) (said, err error) {
	if err := a.advance(ctx); err != nil {
		return nil, err
	}
	if !a.settled {
		limit = min(limit, max(0, time.Until(a.nextCommit)))
	}
	event, err := a.member.Poll(limit)
	if err != nil {
		return nil, fmt.Errorf("polling the consumer group: %w", a.work.Explain(err))
	}
	switch e := event.(type) {
	case rdkafka.Assigned:
		a.Lost = false
		a.await(e.Places)
	case rdkafka.Revoked:
		a.Lost = a.Lost || e.Lost
		a.leaving = a.leave(e.Places, e.Lost)
	case rdkafka.Committed:
		return nil, a.committed(e.Err)
	case error:
		return e, nil
	default:
		return nil, nil
	}
	return nil, a.advance(ctx)
}

// await adds partitions to those that are to be read, and has all of them tried at once. A rebalance may come while one that Restart gave
// back still waits for Kafka: the group does not assign that one again.
func (a *Assignment[P]) await(places []rdkafka.Place) {
	var all []rdkafka.Place
	if a.waiting != nil {
		all = without(a.waiting.places, places)
	}
	a.waiting = &waiting{places: append(all, places...)}
}

// without returns the places of partitions that others does not have.
func without(places, others []rdkafka.Place) []rdkafka.Place {
	has := make(map[rdkafka.PartitionKey]bool, len(others))
	for _, o := range others {
		has[o.Key()] = true
	}
	return slices.DeleteFunc(slices.Clone(places), func(p rdkafka.Place) bool { return has[p.Key()] })
}

// leave begins to give partitions back. The others go on.
func (a *Assignment[P]) leave(places []rdkafka.Place, lost bool) *leaving[P] {
	g := &leaving[P]{places: places, lost: lost, deadline: time.Now().Add(a.work.Grace)}
	for _, at := range places {
		if p, ok := a.Partitions[at.Key()]; ok {
			g.partitions = append(g.partitions, p)
		}
	}
	return g
}

// advance gives revoked partitions back and begins to read assigned ones, as soon as either is possible.
func (a *Assignment[P]) advance(ctx context.Context) error {
	if g := a.leaving; g != nil {
		busy := false
		for _, p := range g.partitions {
			busy = a.work.Stop(p) || busy
		}
		if busy && !g.lost && time.Now().Before(g.deadline) {
			return nil
		}
		a.leaving = nil
		if err := a.giveBack(ctx, g); err != nil {
			return err
		}
	}
	if w := a.waiting; w != nil && !time.Now().Before(w.retryAt) {
		return a.takeOver(ctx, w)
	}
	return nil
}

// giveBack commits what is done of partitions, unless they are lost, and returns them to the group.
func (a *Assignment[P]) giveBack(ctx context.Context, g *leaving[P]) error {
	if done := a.done(g.partitions, true); !g.lost {
		a.commitNow(ctx, done)
	}
	for _, p := range g.partitions {
		a.work.Drop(p)
	}
	var unread []rdkafka.Place
	for _, at := range g.places {
		if _, ok := a.Partitions[at.Key()]; !ok {
			unread = append(unread, at)
		}
		delete(a.Partitions, at.Key())
		delete(a.standing, at.Key())
	}
	if len(unread) > 0 { // librdkafka can unassign only partitions that Assign was called for
		feeds, err := a.member.Assign(unread)
		if err != nil {
			return a.work.Explain(err)
		}
		for _, f := range feeds {
			f.Close()
		}
	}
	if a.waiting != nil {
		if a.waiting.places = without(a.waiting.places, g.places); len(a.waiting.places) == 0 {
			a.waiting = nil
		}
	}
	if err := a.member.Unassign(g.places); err != nil {
		return a.work.Explain(err)
	}
	a.work.Divide()
	return nil
}

// takeOver begins to read partitions. Those without a leader go on waiting, and so do all if Kafka does not answer where they begin.
func (a *Assignment[P]) takeOver(ctx context.Context, w *waiting) error {
	places, partitions, elsewhere, err := a.begin(ctx, w.places)
	if err != nil && (rdkafka.IsTransient(err) || errors.As(err, new(*RetryError))) && ctx.Err() == nil {
		a.retry(w, err)
		return nil
	}
	a.waiting = nil
	if err != nil {
		return err
	}
	feeds, err := a.member.Assign(places)
	if err != nil {
		return a.work.Explain(err)
	}
	for i, p := range partitions {
		a.Partitions[places[i].Key()] = p
		a.work.Open(p, feeds[i])
	}
	a.work.Divide()
	if w.places = without(w.places, places); len(w.places) == 0 {
		a.work.Show(nil)
	} else {
		a.waiting = w
		a.retry(w, fmt.Errorf("partition %d of topic %s has no leader; waiting for a leader election", w.places[0].Partition, w.places[0].Topic))
	}
	a.commitNow(ctx, a.done(elsewhere, true)) // before anything is done, so that the partition's next owner begins there too
	return nil
}

// retry sets when to ask again where the partitions begin, and shows in the status why it is not known yet.
func (a *Assignment[P]) retry(w *waiting, why error) {
	w.tries++
	w.retryAt = time.Now().Add(Backoff(w.tries, 100*time.Millisecond, 5*time.Second))
	a.work.Show(a.work.Explain(why))
}

// begin decides where each partition is read from that has a leader. elsewhere are those that do not go on at their committed offset.
func (a *Assignment[P]) begin(ctx context.Context, assigned []rdkafka.Place) (places []rdkafka.Place, partitions, elsewhere []P, err error) {
	if len(assigned) == 0 {
		return nil, nil, nil, nil
	}
	found, all, err := SurveyOf(ctx, a.member, assigned)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("finding the start offsets: %w", a.work.Explain(err))
	}
	found = slices.DeleteFunc(found, func(f *Partition) bool { return f.Leaderless })
	a.recall(ctx, found)
	places, partitions, err = a.work.Begin(ctx, found, all)
	if err != nil {
		return nil, nil, nil, err
	}
	for i, f := range found {
		if a.Remember(f); places[i].Offset != f.Committed {
			elsewhere = append(elsewhere, partitions[i])
		}
	}
	return places, partitions, elsewhere, nil
}

// Restart gives partitions back and takes them over again, because their offsets are not valid any more. Nothing of them may be under way.
// While the group waits for others to be given back, it does nothing: librdkafka would take the one answer for the other.
func (a *Assignment[P]) Restart(ctx context.Context, places []rdkafka.Place) error {
	if len(places) == 0 || a.leaving != nil {
		return nil
	}
	if err := a.giveBack(ctx, a.leave(places, false)); err != nil {
		return err
	}
	a.await(places)
	return nil
}

// Leave commits what is done, and gives all partitions back.
func (a *Assignment[P]) Leave(ctx context.Context) {
	var places []rdkafka.Place
	for at := range a.Partitions {
		places = append(places, rdkafka.Place{Topic: at.Topic, Partition: at.Number})
	}
	if len(places) == 0 {
		return
	}
	if err := a.giveBack(ctx, a.leave(places, false)); err != nil {
		a.log.InfoContext(ctx, "partitions could not be unassigned while leaving the consumer group", "err", err)
	}
}

// CheckProgress returns an error if a partition stands still. After outages of Kafka, single ones were seen to do that without an error, while
// all others went on. A new member, with a new client, reads them. at is the offset after the last record taken, and end the partition's end in
// the offset poll before this one: since then librdkafka had the time to fetch up to there. reads is false while nothing is to be fetched.
func (a *Assignment[P]) CheckProgress(at rdkafka.Place, end int64, reads bool) error {
	if !reads || at.Offset >= end {
		delete(a.standing, at.Key())
		return nil
	}
	s, known := a.standing[at.Key()]
	if !known || s.offset != at.Offset {
		s = standstill{offset: at.Offset, since: time.Now()}
	}
	s.polls++
	if a.standing[at.Key()] = s; s.polls < a.work.Surveys {
		return nil
	}
	if a.member.Fetched(at.Topic, at.Partition) >= end { // the broker answers, but without records
		if s.polls == a.work.Surveys {
			a.log.Warn("a broker has returned no records for a partition; waiting longer, in case the broker is reading from tiered storage",
				"topic", at.Topic, "partition", at.Partition, "offset", at.Offset, "end", end)
		}
		a.member.WaitLonger()
		return nil
	}
	return fmt.Errorf("partition %d of topic %s is stalled at offset %d, although its end offset is %d: "+
		"the Kafka client has fetched no record for %s, so the consumer will rejoin its group",
		at.Partition, at.Topic, at.Offset, end, time.Since(s.since).Round(time.Second))
}

// Backoff returns how long to wait after the nth failure in a row. The wait doubles each time, from minWait to maxWait, and is
// random in its upper half, so that processes that failed together do not come back together.
func Backoff(n int, minWait, maxWait time.Duration) time.Duration {
	d := maxWait
	if shift := n - 1; shift < 32 && minWait<<shift < maxWait && minWait<<shift > 0 {
		d = minWait << shift
	}
	return d/2 + rand.N(d/2+1)
}
