package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	writers    = 4
	maxWriters = 16
	partitions = 3
	// txEvery is each writer's interval between transactions: about 300 per second in all.
	txEvery = 13 * time.Millisecond
)

// writerPool holds the writers of a load, for every database. They write transactions until they
// are stopped, and record the expected messages of each committed one.
type writerPool struct {
	topics string // topic prefix
	seed   uint64
	ledger *ledger

	serial atomic.Int64 // last transaction ID
	ids    atomic.Int64 // last row ID
	pace   int          // number of writers
	open   func(ctx context.Context, writer int) (session, error)
	stop   chan struct{}
	wait   sync.WaitGroup
	failed chan error // unexpected errors of writers

	mu    sync.Mutex
	names []string // topic suffixes
	lives map[string][]tableLifetime
}

// session is a writer's database connection.
type session interface {
	ended() bool
	// transact runs one transaction. It returns only unexpected errors.
	transact(ctx context.Context, rng *rand.Rand) error
	close(ctx context.Context)
}

func newWriterPool(topics string, seed uint64, names ...string) *writerPool {
	return &writerPool{
		topics: topics,
		seed:   seed,
		ledger: newLedger(),
		names:  names,
		lives:  map[string][]tableLifetime{},
		pace:   writers,
		failed: make(chan error, maxWriters),
	}
}

func (p *writerPool) topic(table string) string { return p.topics + "-" + table }

func (p *writerPool) topicNames() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []string
	for _, name := range p.names {
		all = append(all, p.topic(name))
	}
	return all
}

// start starts the writers, which survive any server failure. It may be called again after finish.
func (p *writerPool) start(t testing.TB) {
	t.Helper()
	ctx := t.Context()
	p.stop = make(chan struct{})

	first := uint64(p.serial.Load()) // so that a restart does not repeat the random choices
	for w := range p.pace {
		p.wait.Go(func() {
			if err := p.write(ctx, w, rand.New(rand.NewPCG(p.seed, first+uint64(w)))); err != nil {
				p.failed <- err
			}
		})
	}
}

// finish stops the writers once their current transactions have ended.
func (p *writerPool) finish(t testing.TB) {
	t.Helper()
	close(p.stop)
	p.wait.Wait()
	p.requireNoError(t)
}

// requireNoError fails the test if a writer has failed.
func (p *writerPool) requireNoError(t testing.TB) {
	t.Helper()
	select {
	case err := <-p.failed:
		t.Fatal(err)
	default:
	}
}

// awaitProgress waits for 300 more transactions.
func (p *writerPool) awaitProgress(t testing.TB) {
	t.Helper()
	want := p.ledger.size() + 300
	eventually(t, time.Minute, func() string {
		p.requireNoError(t)
		if got := p.ledger.size(); got < want {
			return fmt.Sprintf("the load is at %d transactions, want %d", got, want)
		}
		return ""
	})
}

func (p *writerPool) write(ctx context.Context, writer int, rng *rand.Rand) error {
	tick := time.NewTicker(txEvery)
	defer tick.Stop()

	var s session
	defer func() {
		if s != nil {
			s.close(ctx)
		}
	}()

	for {
		select {
		case <-p.stop:
			return nil
		case <-tick.C:
		}

		if s != nil && s.ended() {
			s.close(ctx)
			s = nil
		}
		if s == nil {
			var err error
			if s, err = p.open(ctx, writer); err != nil {
				s = nil // the server is down, which some tests intend
				continue
			}
		}

		if err := s.transact(ctx, rng); err != nil {
			return err
		}
	}
}
