package compare

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// brokenProbes is a database whose key probes break off halfway while err is set.
type brokenProbes struct {
	source.Documents

	err error
}

func (p *brokenProbes) KeysOnly() source.Documents {
	if p.err == nil {
		return p.Documents.KeysOnly()
	}
	return halfLoad{p.Documents.KeysOnly(), p.err}
}

type halfLoad struct {
	source.Documents

	err error
}

func (l halfLoad) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	return errors.Join(l.Documents.Load(ctx, keys[:len(keys)/2], each), l.err)
}

func TestOrphans_AreNotDeletedWhileKeyProbeFails(t *testing.T) {
	const rows, orphans = 100, 10

	for name, start := range map[string]func(*fixture) (resume func() error){
		"a pass": func(r *fixture) func() error {
			r.Record.Live.RequestFullPass("a test", source.Commit{})
			return func() error { return r.run(r.t.Context(), r.reconciler.RunDue) }
		},
		"a verification that repairs": func(r *fixture) func() error {
			r.Record.StartVerification(true, time.Now())
			return func() error { return r.run(r.t.Context(), r.reconciler.RunVerification) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, rows, func(t *testing.T, r *fixture) {
				db := &brokenProbes{r.World, errors.New("the connection was lost")}
				r.cfg.Loader = write.NewLoader(r.WriteConfig(), db)
				r.SetRows(0, orphans, "")

				resume := start(r)
				wait.For(t.Context(), record.MinPassPause)
				if err := resume(); !errors.Is(err, db.err) || len(r.ExistingIDs()) != rows {
					t.Fatalf("got %v and %d documents, want the probe's error and %d", err, len(r.ExistingIDs()), rows)
				}

				// The scan has not skipped the page either.
				db.err = nil
				if err := resume(); err != nil || len(r.ExistingIDs()) != rows-orphans || r.CountDifferences() != 0 {
					t.Errorf("got %v and %d documents, want only the %d orphans deleted",
						err, len(r.ExistingIDs()), orphans)
				}
			})
		})
	}
}
