package backfill

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// A consumer may hold a row whose delete it has never seen. No query finds that row, so a backfill
// of named ids publishes each id whether or not it exists.

// MaxIDs is the most ids that one backfill can name. They are stored in Raft, and sent in one turn.
const MaxIDs = 1000

// publishIDs runs a backfill of named ids. It reads the rows that exist, because their payload may
// have further columns, and then publishes the other ids without a row.
func (w *worker) publishIDs(ctx context.Context, b *activeBackfill) error {
	c := w.copier
	c.waitWhileStreamLags(ctx)

	// A row that is inserted after the read must get a higher number than its missing id.
	firstSeq, err := c.out.ReserveSequenceNumbers(ctx, int64(len(b.IDs)))
	if err != nil {
		return err
	}

	named, err := c.nameRows(ctx, &b.Backfill)
	if err != nil {
		return err
	}
	found, err := c.publishRowsWhere(ctx, &b.Backfill, named.Where)
	if err != nil {
		return err
	}

	missing := slices.DeleteFunc(named.Missing, func(m kafkasync.Message) bool { return found[string(m.Key)] })
	replicaLags := c.mayReplicaLackChanges(&b.Backfill)
	nextSeq := firstSeq
	for i := range missing {
		m := &missing[i]
		if m.Value != nil { // a tombstone has the number of the message before it
			nextSeq++
		}

		m.Seq = nextSeq - 1
		m.For = c.addresseeOfRows(&b.Backfill)
		if !replicaLags(m) && !c.out.IsRowAwaitingDelayMessage(m) {
			m.Delay = 0
		}
	}
	if len(missing) > 0 {
		if err := c.out.Publish(ctx, missing, 0); err != nil {
			return fmt.Errorf("publishing ids of %s: %w", b.Table, err)
		}
	}

	b.Rows = int64(len(found)) + nextSeq - firstSeq
	b.Total = b.Rows
	b.SetFault(nil)
	w.markComplete(b)
	return nil
}

func (c *copier) nameRows(ctx context.Context, bf *Backfill) (route.NamedRows, error) {
	reader, err := c.ensureConnected(ctx)
	if err != nil {
		return route.NamedRows{}, err
	}

	var sample source.Batch
	if err := reader.BuildRowWithZeroKey(ctx, bf.Table, &sample); err != nil {
		return route.NamedRows{}, readError{err}
	}
	return c.Router.NameRows(&sample.Changes[0], bf.IDs)
}

// publishRowsWhere publishes the few rows that meet a condition, and returns their message keys.
func (c *copier) publishRowsWhere(ctx context.Context, bf *Backfill, where string) (map[string]bool, error) {
	keys := map[string]bool{}
	p := &c.pages[0]
	page := source.Page{Table: bf.Table, Where: where, Indexed: true, Limit: MaxIDs + 1}

	for {
		if err := c.fetchPage(ctx, bf, page, p); err != nil {
			return nil, fmt.Errorf("reading rows of %s: %w", bf.Table, err)
		}
		if len(p.messages) > 0 {
			if err := c.out.Publish(ctx, p.messages, 0); err != nil {
				return nil, fmt.Errorf("publishing rows of %s: %w", bf.Table, err)
			}
		}

		for i := range p.messages {
			keys[string(p.messages[i].Key)] = true
		}
		if !p.progress.More && p.progress.Read < page.Limit {
			return keys, nil
		}
		page.After = p.progress.Last
	}
}
