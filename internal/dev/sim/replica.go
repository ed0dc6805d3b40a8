package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

// Replica is a read replica of a Database, for the query AllItems. The store processes reach
// both servers through the real documents.Loader.
//
// A position is the index of a state of the primary. The replica learns of a state only when a
// mark is read, so it is as old as a correct store allows.
type Replica struct {
	db   *Database
	Link Link // from the store processes

	Marks                    atomic.Int64
	FromPrimary, fromReplica atomic.Int64 // documents

	mu       sync.Mutex
	states   []simState
	replayed int // an index of states
	lag      time.Duration
	paused   bool
	promoted bool // it has stopped replaying, and has renamed every item
}

type simState struct {
	items map[string]string
	since time.Time
}

// promotedName is the name of all items on a promoted replica, and the suffix of its position.
const promotedName = "promoted"

// NewReplica returns a replica of db that does not lag.
func NewReplica(db *Database) *Replica {
	return &Replica{db: db, states: []simState{{}}}
}

// change replays what is due, and then changes the replica's fields.
func (r *Replica) change(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.replayLocked()
	do()
}

func (r *Replica) SetLag(lag time.Duration)  { r.change(func() { r.lag = lag }) }
func (r *Replica) SetPaused(paused bool)     { r.change(func() { r.paused = paused }) }
func (r *Replica) SetPromoted(promoted bool) { r.change(func() { r.promoted = promoted }) }

func (r *Replica) replayLocked() {
	for !r.paused && !r.promoted && r.replayed+1 < len(r.states) && time.Since(r.states[r.replayed+1].since) >= r.lag {
		r.replayed++
	}
}

func (r *Replica) items() (items map[string]string) {
	r.change(func() {
		items = maps.Clone(r.states[r.replayed].items)
		if r.promoted {
			for id := range items {
				items[id] = promotedName
			}
		}
	})
	return items
}

func (r *Replica) readMark(_ *simConn, _ context.Context, _ []source.Commit) (mark documents.Mark, err error) {
	r.Marks.Add(1)
	r.change(func() {
		var items map[string]string
		items, err = r.db.evaluate(AllItems)
		if !maps.Equal(items, r.states[len(r.states)-1].items) {
			r.states = append(r.states, simState{items, time.Now()})
		}
		mark.At = source.Position(strconv.Itoa(len(r.states) - 1))
	})

	mark.Sees = func([]source.Commit) bool { return true }
	return mark, err
}

// hasReplayed is like MySQL's: a promoted replica still has the marks that it has once reached.
func (r *Replica) hasReplayed(
	_ *simConn, ctx context.Context, mark source.Position,
) (at source.Position, reached bool, _ error) {
	wanted, err := strconv.Atoi(string(mark))
	if err := errors.Join(err, r.Link.RoundTrip(ctx)); err != nil {
		return "", false, err
	}

	r.change(func() {
		reached = r.replayed >= wanted
		at = source.Position(strconv.Itoa(r.replayed))
		if r.promoted {
			at += promotedName
		}
	})
	return at, reached, nil
}

// Attach gives a store process the replica.
func (r *Replica) Attach(_ context.Context, p *StoreProcess, _ *config.Config) {
	p.Parts.NewLoader = func(
		_ *config.Config, _ config.Pipeline, sel source.Selector, checkpoint func() source.Position, _ *slog.Logger,
	) (database.Loader, error) {
		return database.Loader{Loader: documents.New(r.servers(sel), checkpoint), Tracer: r.db}, nil
	}
}

func (r *Replica) servers(sel source.Selector) documents.Database[*simConn] {
	return documents.Database[*simConn]{
		Connect:  func(context.Context, source.Position) (*simConn, error) { return &simConn{of: r}, nil },
		Watch:    func([]source.Commit) documents.VisibilityCheck[*simConn] { return nil },
		Explain:  func(err error) error { return err },
		Selector: sel,
		Replica: &documents.Replica[*simConn]{
			Connect: func(ctx context.Context) (*simConn, error) {
				return &simConn{of: r, toReplica: true}, r.Link.RoundTrip(ctx)
			},
			Mark:     r.readMark,
			Replayed: r.hasReplayed,
			Contains: func(_ *simConn, _ context.Context, at source.Position) (bool, error) {
				return !strings.HasSuffix(string(at), promotedName), nil
			},
		},
	}
}

// simConn is a connection to either server, and its own statement.
type simConn struct {
	documents.Conn

	of        *Replica
	toReplica bool
}

// statementTime is how long a statement takes on either server.
const statementTime = 2 * time.Millisecond

func (c *simConn) items(ctx context.Context) (map[string]string, error) {
	Sleep(statementTime)
	if c.toReplica {
		err := c.of.Link.RoundTrip(ctx)
		return c.of.items(), err
	}
	return c.of.db.evaluate(AllItems)
}

func (c *simConn) Run(
	ctx context.Context, keys []documents.Key, _ []source.Commit, found func(int, []source.Field),
) error {
	items, err := c.items(ctx)
	if err != nil {
		return err
	}

	counter := &c.of.FromPrimary
	if c.toReplica {
		counter = &c.of.fromReplica
	}
	counter.Add(int64(len(keys)))

	for n, key := range keys {
		if name, ok := items[string(key[0].Bytes)]; ok {
			found(n, []source.Field{
				{Name: "id", Value: key[0]},
				{Name: "name", Value: source.Value{Kind: source.Text, Bytes: []byte(name)}},
			})
		}
	}
	return nil
}

func (c *simConn) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	items, err := c.items(ctx)
	ids, next := pageOf(slices.Collect(maps.Keys(items)), page.After, page.Limit)

	b.Reset()
	for _, id := range ids {
		b.Changes = append(b.Changes, source.Change{New: []source.Value{{Kind: source.Int, Bytes: []byte(id)}}})
	}
	return source.Progress{Read: len(ids), More: next != "", Last: next}, err
}

func (c *simConn) Prepare(_ context.Context, q source.Query) (documents.Statement, error) {
	if q.SQL != AllItems && q.SQL != "" { // "" reads only keys
		return nil, fmt.Errorf("the simulated replica cannot run %q", q.SQL)
	}
	return c, nil
}

func (*simConn) Columns() []source.ResultColumn {
	return []source.ResultColumn{{Name: "id", Key: true}, {Name: "name"}}
}

func (*simConn) IsPrimaryFor(context.Context, source.Position) (bool, error) { return true, nil }
func (*simConn) Lend(source.Query) (documents.Statement, error)              { return nil, documents.ErrOutdated }

func (*simConn) IsCloneOf(string) bool                      { return false }
func (*simConn) Close() error                               { return nil }
func (*simConn) Renew(context.Context) error                { return nil }
func (*simConn) KeyKinds() []source.Kind                    { return []source.Kind{source.Int} }
func (*simConn) MainTableFilter() documents.MainTableFilter { return documents.MainTableFilter{} }
