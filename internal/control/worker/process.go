package worker

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
)

// Process runs the stores of a config, and replaces them at a reload.
type Process struct {
	// Warnings returns warnings about the whole process, which are added to the status of every
	// store. It may be nil.
	Warnings func() []kafkasync.Fault
	// DroppedLogLines counts the lines that the log has lost. It may be nil.
	DroppedLogLines func() uint64
	// Parts provides access to the database, the targets and Kafka. A test may replace it with
	// fakes before it calls Run.
	Parts ExternalSystems

	cfg  config.Config
	node *client.Client
	log  *slog.Logger
	// name identifies the process to the leader. It survives a reload, because after a name change
	// the leader would wait for the old name to time out.
	name    string
	reloads chan []config.Store
}

// NewProcess returns the process for the stores of cfg.
func NewProcess(cfg *config.Config, node *client.Client, log *slog.Logger) (*Process, error) {
	switch {
	case cfg.StoresProblem != nil:
		return nil, cfg.StoresProblem
	case len(cfg.Stores) == 0:
		return nil, &kafkasync.Fault{
			What: "the config file has no stores",
			Fix:  "kafkasync init --store opensearch=URL --table TABLE # prints what to add",
		}
	case cfg.HTTP.Token == "":
		return nil, MissingHTTPTokenFault()
	}

	host, _ := os.Hostname() // informational only
	name := fmt.Sprintf("%s/%d/%s", host, os.Getpid(), rand.Text()[:4])
	return &Process{
		Parts:   realExternalSystems(),
		cfg:     *cfg,
		node:    node,
		log:     log,
		name:    name,
		reloads: make(chan []config.Store),
	}, nil
}

// Run runs the stores until ctx ends.
func (p *Process) Run(ctx context.Context) error {
	r := &storeRunner{
		Process: p,
		set:     newStoreSet(),
		running: map[string]*runningStore{},
		poller:  newLeaderPoller(p.name, p.node),
	}
	defer r.set.Close(ctx)
	defer r.stopChangedOrRemovedStores(nil)

	var listening sync.WaitGroup
	defer listening.Wait()

	r.applyConfig(ctx, p.cfg.Stores)
	listening.Go(func() { r.poller.run(ctx) })

	for {
		select {
		case stores := <-p.reloads:
			r.applyConfig(ctx, stores)
		case <-ctx.Done():
			return nil
		}
	}
}

// Reload applies new settings, unless one of the stores is invalid. It restarts only the stores
// that have changed, and they resume from their committed offsets.
func (p *Process) Reload(ctx context.Context, stores []config.Store) error {
	if err := Validate(ctx, p.cfg, stores); err != nil {
		return err
	}
	select {
	case p.reloads <- stores:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Validate returns an error if the given stores cannot be set up with cfg. It connects to nothing.
func Validate(ctx context.Context, cfg config.Config, stores []config.Store) error {
	if cfg.Stores = stores; len(stores) > 0 && cfg.HTTP.Token == "" {
		return MissingHTTPTokenFault()
	}
	opened, err := Open(&cfg, slog.New(slog.DiscardHandler))
	opened.Close(ctx)
	return err
}
