package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/kafka/embedded"
)

// ephemeralDirPattern is the name pattern of the temporary data dirs of 'run --ephemeral'.
const ephemeralDirPattern = "kafkasync-ephemeral-*"

// newEphemeralDir creates a temporary data directory. It also deletes the temporary directories
// left behind by nodes that were killed.
func newEphemeralDir(cfg *config.Config) (string, error) {
	if !cfg.Embedded {
		return "", &kafkasync.Fault{
			What: "--ephemeral needs the embedded broker, but the config file names Kafka brokers",
			Fix:  "use a config file with 'kafka: embedded'",
		}
	}

	left, _ := filepath.Glob(filepath.Join(os.TempDir(), ephemeralDirPattern))
	for _, dir := range left {
		if embedded.HadUncleanShutdown(dir) {
			_ = os.RemoveAll(dir) // the next start tries again
		}
	}

	dir, err := os.MkdirTemp("", ephemeralDirPattern)
	if err != nil {
		return "", fmt.Errorf("creating a temporary data dir: %w", err)
	}
	return dir, nil
}

// isolateConfigForEphemeralRun gives cfg its own data directory, and its own slot and publication
// or MySQL server ID, so that it shares nothing with a normal run of the same config file.
func isolateConfigForEphemeralRun(cfg *config.Config, dir string) {
	cfg.Ephemeral = true
	cfg.DataDir = dir

	cfg.Pipelines = slices.Clone(cfg.Pipelines) // the reload watcher keeps the file's values
	for i := range cfg.Pipelines {
		p := &cfg.Pipelines[i]
		// Recover and backfill automatically: in an ephemeral (test) run, no operator is present to
		// repair a table that was dropped and recreated.
		p.ByHand = false
		p.Backfill.Mode = "all"

		if p.MySQL.Flavour != "" {
			// MySQL disconnects a binlog reader if another one uses the same server ID. The default
			// IDs are below 2^31, so pick a higher one.
			p.MySQL.ServerID = 1<<31 + rand.Uint32N(1<<30)
			continue
		}
		p.Postgres.Slot = ephemeralSlotName(p)
		p.Postgres.Publication = p.Postgres.Slot
	}
}

// ephemeralSlotName returns a slot name that is stable across runs. It includes the database name,
// because slot names are unique per server, and parallel test workers have one database each.
func ephemeralSlotName(p *config.Pipeline) string {
	database := p.Postgres.URL
	// An invalid URL is ignored here, because the source reports it later.
	if parsed, err := pgconn.ParseConfig(p.Postgres.URL); err == nil {
		database = parsed.Database
	}
	sum := sha256.Sum256([]byte(p.Postgres.Slot + " " + database))
	return fmt.Sprintf("kafkasync_ephemeral_%x", sum[:6])
}

// withTempDataDir sets up 'kafkasync run --ephemeral' and calls run. The node gets a temporary data
// directory, which is deleted afterwards, and shares no state with a normal run.
func withTempDataDir(ctx context.Context, p *nodeProcess, run func(context.Context) error) error {
	dir, err := newEphemeralDir(p.cfg)
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // nothing reads the dir again

	// Keep catching SIGTERM during shutdown, or a second signal would kill the node before it drops
	// its replication slot. After Ctrl-C in a test run, the terminal sends SIGINT and the test
	// fixture then sends SIGTERM.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)

	isolateConfigForEphemeralRun(p.cfg, dir)
	if p.child != nil {
		p.child.args = append(p.child.args, "--ephemeral-dir", dir)
	}
	return run(ctx)
}
