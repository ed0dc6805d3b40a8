package database

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source"
)

// replicaTimeout is how long the check waits for the replica to replay the primary's position.
const replicaTimeout = 5 * time.Second

// checkReplica checks that a pipeline's read replica catches up with the primary and can run the
// stores' queries. A problem is only a warning, because the stores also work without the replica,
// unless the replica can never be used, or the pipeline is to load every document from it.
func checkReplica(ctx context.Context, cfg *config.Config, p config.Pipeline) []kafkasync.Finding {
	if p.Postgres.ReadURL == "" && p.MySQL.ReadURL == "" {
		return nil
	}

	if err := probeReadReplica(ctx, cfg, p); err != nil {
		found := finding.WarningOf(finding.ReadReplica, err)
		found.Why = "background passes wait for the replica, and other passes read the primary"
		if errors.Is(err, errors.ErrUnsupported) {
			found.Severity = kafkasync.SeverityError
			found.Why = "all passes read the primary"
		}
		if p.AllReplicaLoads {
			found.Severity = kafkasync.SeverityError
			found.Why = "despite loads: replica, the stores would load their documents from the primary"
		}
		return []kafkasync.Finding{found}
	}

	return []kafkasync.Finding{finding.OK(finding.ReadReplica,
		"the replica at read_url follows the primary, and runs the stores' queries")}
}

func probeReadReplica(ctx context.Context, cfg *config.Config, p config.Pipeline) error {
	loader, err := newCheckLoader(cfg, p)
	if err != nil {
		return err
	}
	defer loader.Close(ctx)

	onReplica := func(q source.Query) (source.Documents, error) {
		return loader.NewDocumentReader(q).(source.Replicated).ReaderOnReplica(ctx, replicaTimeout)
	}
	if _, err := onReplica(source.Query{}); err != nil {
		return err
	}

	for _, s := range cfg.Stores {
		if s.Pipeline != p.Name {
			continue
		}

		documents, err := onReplica(s.SourceQuery())
		if err == nil {
			err = loadFirstDocument(ctx, documents)
		}
		if err != nil {
			return fmt.Errorf("store %s: %w", s.Name, err)
		}
	}
	return nil
}

// loadFirstDocument loads the document of the table's first row.
func loadFirstDocument(ctx context.Context, documents source.Documents) error {
	keys, _, err := documents.Keys(ctx, "", 1)
	if err != nil {
		return err
	}
	return documents.Load(ctx, keys, func(int, []source.Field, error) error { return nil })
}
