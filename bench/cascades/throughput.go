package cascades

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

const (
	writers = 4
	// One transaction in deleteEvery replaces a parent with its ten children.
	deleteEvery = 50
)

// measureThroughput lets an application write as fast as it can, beside a pipeline that follows
// cascades and beside one that does not. They take turns.
func (t *trial) measureThroughput(ctx context.Context) (string, error) {
	rates := map[string][]float64{}
	var seen api.Cascades

	modes := []string{"off", "follow"}
	for range t.rig.Rounds {
		for _, mode := range modes {
			err := t.withNode(ctx, mode, func(node *program.Kafkasync) error {
				rate, err := t.write(ctx)
				if err != nil {
					return err
				}
				rates[mode] = append(rates[mode], rate)

				p, err := awaitPipeline(ctx, node, func(p *api.Pipeline) bool { return p.LagBytes == 0 })
				if p.Cascades != nil {
					seen.Followed += p.Cascades.Followed
					seen.Missed += p.Cascades.Missed
				}
				return err
			})
			if err != nil {
				return "", err
			}
		}
		slices.Reverse(modes)
	}

	return report.Row(fmt.Sprintf("%d writers; one transaction in %d deletes a parent", writers, deleteEvery),
		fmt.Sprintf("%.0f transactions a second with cascades: off, %.0f with follow; ratio %.2f; %d cascades followed, %d missed",
			report.Median(rates["off"]), report.Median(rates["follow"]), report.Median(report.Ratios(rates["follow"], rates["off"])),
			seen.Followed, seen.Missed)), nil
}

// write returns the transactions a second of all writers.
func (t *trial) write(ctx context.Context) (float64, error) {
	var done atomic.Int64
	errs := make([]error, writers)
	began := time.Now()

	var writing sync.WaitGroup
	for i := range writers {
		writing.Go(func() { errs[i] = t.writeUntil(ctx, i, began.Add(t.Lasts), &done) })
	}
	writing.Wait()

	return float64(done.Load()) / time.Since(began).Seconds(), errors.Join(errs...)
}

// writeUntil changes only the writer's own parents, so that there are no deadlocks.
func (t *trial) writeUntil(ctx context.Context, writer int, end time.Time, done *atomic.Int64) (err error) {
	session, err := t.db.Connect(ctx, database.Name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, session.Close(ctx)) }()

	if err := session.Exec(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"); err != nil {
		return err
	}

	own := (t.parents() - deletes) / writers
	for n := 1; time.Now().Before(end); n++ {
		if err := session.Exec(ctx, transaction(n, deletes+1+writer*own+rand.IntN(own))...); err != nil {
			return err
		}
		done.Add(1)
	}
	return nil
}

func transaction(n, parent int) []string {
	const insert = "INSERT INTO children (parent_id, owner_id, n) VALUES "
	child := fmt.Sprintf("(%d, 1, 0)", parent)

	if n%deleteEvery != 0 {
		return []string{"BEGIN", insert + child, fmt.Sprintf("UPDATE children SET n = n + 1 WHERE parent_id = %d LIMIT 2", parent), "COMMIT"}
	}

	return []string{
		"BEGIN",
		fmt.Sprint("DELETE FROM parents WHERE id = ", parent),
		fmt.Sprintf("INSERT INTO parents VALUES (%d)", parent),
		insert + child + strings.Repeat(", "+child, childrenPerParent-1),
		"COMMIT",
	}
}
