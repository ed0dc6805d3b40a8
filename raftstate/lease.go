package raftstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// Lease is the right to run a pipeline, under one epoch. It may be used after its context has ended, to commit
// positions that became durable meanwhile; once another lease has been granted, every write through it fails with
// ErrFenced. Its methods may be called concurrently, except that Commit is for one goroutine.
type Lease struct {
	node     *Node
	pipeline string
	epoch    uint64
	floor    int64
	declared bool
	gaveUp   bool

	mu       sync.Mutex
	covered  []source.Coverage
	position source.Position
	intact   source.Position // stored with the next commit
	trail    trail
	n, known uint64 // numbers of the last commit that began, and of the last that is known to be stored
	ceiling  int64
}

func newLease(n *Node, pipeline string, r state.Record) *Lease {
	intact, earlier := splitIntact(r.Intact)
	return &Lease{
		node:     n,
		pipeline: pipeline,
		epoch:    r.Epoch,
		floor:    r.Ceiling,
		declared: r.Declared,
		gaveUp:   r.GaveUp(),
		covered:  r.Covered,
		position: r.Position,
		intact:   intact,
		trail:    trail{earlier: cmp.Or(earlier, r.Position), next: r.Position, since: time.Now()},
		n:        r.N,
		known:    r.N,
		ceiling:  r.Ceiling,
	}
}

// Position returns the position that was committed last, under any lease; "" before the first commit.
func (l *Lease) Position() source.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.position
}

// Earlier returns a position that the pipeline had some minutes before Position; that one if none is known.
func (l *Lease) Earlier() source.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.trail.earlier, l.position)
}

// Epoch returns the number of this grant of the pipeline's lease; the first is 1.
func (l *Lease) Epoch() uint64 { return l.epoch }

// Declared reports whether Declare had succeeded under an earlier lease. Calling Declare does not change it.
func (l *Lease) Declared() bool { return l.declared }

// GaveUp reports whether changes were given up before the place at which this lease begins to read. They become gaps.
func (l *Lease) GaveUp() bool { return l.gaveUp }

// Floor returns the first sequence number of this lease; all numbers that earlier leases used are lower.
func (l *Lease) Floor() int64 { return l.floor }

// Ceiling returns the first sequence number that may not be used yet. It starts at Floor.
func (l *Lease) Ceiling() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ceiling
}

// Commit returns once a quorum has stored p. Committing the last position again
// does nothing. After an error p may or may not have been stored.
func (l *Lease) Commit(ctx context.Context, p source.Position) error {
	if p == "" {
		return errors.New("an empty WAL or binlog position cannot be committed")
	}
	l.mu.Lock()
	if p == l.position && l.n == l.known {
		l.mu.Unlock()
		return nil
	}
	l.n++
	c := state.Commit{Pipeline: l.pipeline, Epoch: l.epoch, N: l.n, Position: p, Intact: joinIntact(l.intact, l.trail.pass(p, time.Now()))}
	l.mu.Unlock()

	begun := time.Now()
	if _, err := l.node.propose(ctx, c); err != nil {
		return fmt.Errorf("committing the position of pipeline %q: %w", l.pipeline, err)
	}
	l.node.cfg.Observe(time.Since(begun))

	l.mu.Lock()
	defer l.mu.Unlock()
	l.position, l.known = p, c.N
	return nil
}

// Declare returns once a quorum has stored that the server is about to be prepared.
func (l *Lease) Declare(ctx context.Context) error {
	if _, err := l.node.propose(ctx, state.Declare{Pipeline: l.pipeline, Epoch: l.epoch}); err != nil {
		return fmt.Errorf("recording that the database setup of pipeline %q has started: %w", l.pipeline, err)
	}
	return nil
}

// Raise returns once a quorum has stored the ceiling. It does nothing if the ceiling is not higher than the current one.
func (l *Lease) Raise(ctx context.Context, ceiling int64) error {
	if ceiling <= l.Ceiling() {
		return nil
	}
	r, err := l.node.propose(ctx, state.Raise{Pipeline: l.pipeline, Epoch: l.epoch, Ceiling: ceiling})
	if err != nil {
		return fmt.Errorf("reserving sequence numbers for pipeline %q up to %d: %w", l.pipeline, ceiling, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ceiling = max(l.ceiling, r.Ceiling)
	return nil
}

// Cluster returns the cluster's ID.
func (l *Lease) Cluster() string { return l.node.machine.clusterID() }

// Covered returns the pipeline's coverage. The caller may change the list.
func (l *Lease) Covered() []source.Coverage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.covered)
}

// Cover returns once a quorum has stored, in one step, the new coverage and additional gaps.
func (l *Lease) Cover(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	covered = slices.Clone(covered) // it becomes part of the state
	r, err := l.node.propose(ctx, state.Cover{Pipeline: l.pipeline, Epoch: l.epoch, Covered: covered, Gaps: slices.Clone(gaps)})
	if err != nil {
		return fmt.Errorf("storing the captured tables of pipeline %q: %w", l.pipeline, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.covered = r.Covered
	return nil
}

// Use returns once a quorum has stored that messages of the pair's topic may carry its delay. Call it before the
// first such message is published. A pair that is stored already keeps its first ends, unless its topic was deleted
// and created again. Call Node.Name before Use: a pair that no member's rules name may be released while Use is under
// way.
func (l *Lease) Use(ctx context.Context, p kafkasync.Pair) error {
	if _, err := l.node.propose(ctx, state.Use{Pipeline: l.pipeline, Epoch: l.epoch, Pair: p}); err != nil {
		return fmt.Errorf("recording that pipeline %q publishes to topic %q with a delay of %s: %w", l.pipeline, p.Topic, p.Delay, err)
	}
	return nil
}

// Intact returns what the source has noted beside the position; "" if nothing.
func (l *Lease) Intact() source.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.intact
}

// SetIntact sets what Intact returns. It is stored with the next Commit of another position.
func (l *Lease) SetIntact(p source.Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.intact = p
}

// Verify returns nil if, when it was called, this node led the cluster and no newer
// lease of the pipeline had been granted. It asks a quorum.
func (l *Lease) Verify(ctx context.Context) error {
	// Leading is not enough: a node that lost leadership, while another granted a lease, and won it
	// back leads before it has applied that grant. The barrier's own entry comes after all of them.
	if err := l.node.barrier(ctx); err != nil {
		return fmt.Errorf("verifying the lease of pipeline %q: %w", l.pipeline, err)
	}
	if current := l.node.machine.epoch(l.pipeline); current != l.epoch {
		return fmt.Errorf("the lease has epoch %d, but pipeline %q is at epoch %d: %w", l.epoch, l.pipeline, current, ErrFenced)
	}
	return nil
}

// Skip gives up the changes between the pipeline's position and p: each covered table gets a gap with the cause. p
// becomes the pipeline's position; if it is "", the source has to be prepared again, and the gaps end at the position
// where it then begins. Afterwards the lease can only be used to begin a run.
func (l *Lease) Skip(ctx context.Context, p source.Position, cause string) error {
	l.SetIntact("") // the state machine clears it too, and a later commit must not restore it
	if _, err := l.node.propose(ctx, state.Skip{Pipeline: l.pipeline, Epoch: l.epoch, Position: p, Cause: cause}); err != nil {
		return fmt.Errorf("skipping changes of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// Pause returns once a quorum has stored that the pipeline is paused since then; the zero time ends the pause. It
// takes effect with the next lease. A member below the level PausesSince would ignore it.
func (l *Lease) Pause(ctx context.Context, since time.Time) error {
	if _, err := l.node.propose(ctx, state.Pauses().Put(l.pipeline, since)); err != nil {
		return fmt.Errorf("recording whether pipeline %q is paused: %w", l.pipeline, err)
	}
	return nil
}

// Overflows returns what KeepOverflows has stored last, under any lease.
func (l *Lease) Overflows() []time.Time { return get(l.node.machine, state.Overflows(), l.pipeline) }

// KeepOverflows returns once a quorum has stored when the pipeline went on after its log had endangered the server's disk.
func (l *Lease) KeepOverflows(ctx context.Context, times []time.Time) error {
	if _, err := l.node.propose(ctx, state.Overflows().Put(l.pipeline, times)); err != nil {
		return fmt.Errorf("recording that pipeline %q resumes after its slot exceeded the WAL retention limit: %w", l.pipeline, err)
	}
	return nil
}

// Topics returns what KeepTopics has stored last, under any lease.
func (l *Lease) Topics() []string { return get(l.node.machine, state.Topics(), l.pipeline) }

// KeepTopics returns once a quorum has stored what Kafka has acknowledged of the pipeline's topics. See pipeline.Topics.
func (l *Lease) KeepTopics(ctx context.Context, topics []string) error {
	if _, err := l.node.propose(ctx, state.Topics().Put(l.pipeline, topics)); err != nil {
		return fmt.Errorf("storing the offsets that Kafka has acknowledged for pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// Drop forgets the pipeline, except for its epoch and its ceiling, so that epochs and sequence numbers keep growing
// if it begins anew. The lease must not be used afterwards.
func (l *Lease) Drop(ctx context.Context) error {
	l.SetIntact("")
	commands := []state.Command{state.Drop{Pipeline: l.pipeline, Epoch: l.epoch}}
	for _, note := range state.Forget(l.pipeline) { // a later pipeline of the same name must not begin paused
		if len(l.node.machine.namings(note.Member)) > 0 {
			commands = append(commands, note)
		}
	}
	for _, c := range commands {
		if _, err := l.node.propose(ctx, c); err != nil {
			return fmt.Errorf("dropping pipeline %q: %w", l.pipeline, err)
		}
	}
	return nil
}

// StoreBackfill returns f as it is stored, once a quorum has it. A new backfill has the ID 0; one without Data is
// forgotten. The gaps in closed are closed in the same step. It fails with ErrBackfillChanged if f.Revision is not the
// newest. Only the leader can store it. The caller must make sure first that every member has the level BackfillsSince.
func (n *Node) StoreBackfill(ctx context.Context, pipeline string, f Backfill, closed []source.Gap) (Backfill, error) {
	r, err := n.propose(ctx, state.StoreBackfill{Pipeline: pipeline, ID: f.ID, Revision: f.Revision, Data: f.Data, Closed: closed})
	if err != nil {
		return Backfill{}, fmt.Errorf("storing a backfill of pipeline %q: %w", pipeline, err)
	}
	f.Revision++
	if f.ID == 0 && f.Data != "" {
		f = r.Backfills[len(r.Backfills)-1]
	}
	return f, nil
}

// trailStep is how far apart the positions are that a trail keeps.
const trailStep = 5 * time.Minute

// trail knows a position that the pipeline had some minutes ago. A server that has lost the pipeline's newest log still has that
// one in its history, and a copy of the server that was made earlier has not.
type trail struct {
	earlier source.Position // trailStep to twice that old
	next    source.Position // takes the place of earlier after another trailStep
	since   time.Time       // when next was the pipeline's position
}

// pass notes the pipeline's new position, and returns the earlier one.
func (t *trail) pass(p source.Position, now time.Time) source.Position {
	if t.next == "" || now.Sub(t.since) >= trailStep {
		t.earlier, t.next, t.since = t.next, p, now
	}
	if t.earlier == "" {
		t.earlier = p
	}
	return t.earlier
}

// The earlier position is stored behind a blank in the field for the position that a source calls intact, because every release
// reads that field. Releases before ignore what follows the blank (MySQL), or the whole value, which makes gaps larger (Postgres).

func joinIntact(intact, earlier source.Position) source.Position { return intact + " " + earlier }

func splitIntact(stored source.Position) (intact, earlier source.Position) {
	first, second, _ := strings.Cut(string(stored), " ")
	return source.Position(first), source.Position(second)
}
