// Package store keeps the documents of a store equal to what a query returns for the rows of a table. It is a consumer of the
// table's topic: it loads the documents of changed rows, and writes them with versions that an older write cannot pass.
//
// A store is filled into an index of its own, beside the one that is searched. Once it equals the table, it takes the other's place.
package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Stage says how far a fill is.
type Stage string

// The stages of a fill, in their order.
const (
	Created Stage = "created" // there is an index, and nothing is sent to it yet
	Filling Stage = "filling" // all rows are on their way
	Served  Stage = "served"  // searches find it
)

// Fill is one index of a store. A changed query, and each order to rebuild, makes another one.
type Fill struct {
	Name  string // "products-3f2a91c0-2"
	Stage Stage
}

// Index is where the documents are.
type Index interface {
	// Newest returns the newest fill of this definition, and creates the first one.
	Newest(ctx context.Context) (Fill, error)
	// Reach stores that a fill has reached a stage, unless it is further already. With Served, searches find it from then on, and no other fill.
	Reach(ctx context.Context, f Fill, stage Stage) error
	// Write writes documents, unless the index has a newer version of them. refused says which ones it does not take, by ID. The error is
	// ErrGone if the index does not exist any more.
	Write(ctx context.Context, f Fill, docs []Document) (refused map[string]error, err error)
	// Older returns the IDs of some documents that are stored with a lower version.
	Older(ctx context.Context, f Fill, version int64) ([]string, error)
}

// ErrGone is returned for an index that was deleted.
var ErrGone = errors.New("the index does not exist any more")

// Config holds the parts of a store.
type Config struct {
	Name, Table string
	Consumer    consumer.Config // without Name, which is that of the fill
	Documents   source.Documents
	Encoding    route.Encoding
	Index       Index
	// Backfill orders that all rows of the table are sent to one consumer.
	Backfill func(ctx context.Context, consumer string) error
	// Filled reports whether all of these rows are in Kafka, and the sweep behind them.
	Filled func(ctx context.Context, consumer string) (bool, error)
	Logger *slog.Logger
}

// Store is one entry under stores of the file.
type Store struct{ cfg Config }

// New returns a store; it starts nothing.
func New(cfg Config) *Store { return &Store{cfg} }

// Run fills the store and keeps it current until ctx ends. A store or a database that is away only delays it.
func (s *Store) Run(ctx context.Context) error {
	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		err := s.run(ctx)
		pause, news := attempts.Failed(err, began)
		if news && ctx.Err() == nil {
			s.cfg.Logger.WarnContext(ctx, "the store waits, and begins again", "err", err)
		}
		wait.For(ctx, pause)
	}
	return context.Cause(ctx)
}

// run follows the newest fill, until it is gone or something fails.
func (s *Store) run(ctx context.Context) error {
	fill, err := s.cfg.Index.Newest(ctx)
	if err != nil {
		return err
	}
	cfg := s.cfg.Consumer
	cfg.Name = s.cfg.Name + "-" + fill.Name
	if fill.Stage == Created {
		if fill, err = s.begin(ctx, fill, cfg); err != nil {
			return err
		}
	}
	cfg.OnGap = s.resend(cfg.Name)
	c, err := consumer.New(cfg)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	h := &handler{cfg: &s.cfg, fill: fill, end: cancel}
	var watching sync.WaitGroup
	watching.Go(func() { h.watch(ctx, cfg) })
	defer watching.Wait()
	defer cancel(nil)
	s.cfg.Logger.InfoContext(ctx, "the store follows its table", "index", fill.Name, "stage", string(fill.Stage))
	if err := c.Run(ctx, h.sync()); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

// begin orders all rows for a new fill. First the place is stored from which its consumer reads: changes between the two come twice, and not
// never. Each step can be repeated by another process.
func (s *Store) begin(ctx context.Context, fill Fill, cfg consumer.Config) (Fill, error) {
	if _, err := consumer.Reset(ctx, cfg, consumer.Latest()); err != nil {
		return fill, fmt.Errorf("storing where the consumer %s begins: %w", cfg.Name, err)
	}
	if err := s.cfg.Backfill(ctx, cfg.Name); err != nil {
		return fill, fmt.Errorf("ordering the rows of %s: %w", s.cfg.Table, err)
	}
	fill.Stage = Filling
	return fill, s.cfg.Index.Reach(ctx, fill, Filling)
}

// resend returns a function for consumer.Config.OnGap that orders all rows again: the store was away for longer than the topic keeps its
// messages. It is called for each partition, and one backfill is enough.
func (s *Store) resend(consumerName string) func(context.Context, consumer.Gap) error {
	var mu sync.Mutex
	ordered := false
	return func(ctx context.Context, gap consumer.Gap) error {
		mu.Lock()
		defer mu.Unlock()
		if ordered {
			return nil
		}
		s.cfg.Logger.WarnContext(ctx, "the store has missed messages, and gets all rows again", "topic", gap.Topic, "cause", gap.Cause)
		err := s.cfg.Backfill(ctx, consumerName)
		ordered = err == nil
		return err
	}
}
