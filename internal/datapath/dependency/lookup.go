package dependency

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

// lookup is one run of the query for the documents that some changed rows affect.
type lookup struct {
	edge       *tableDependency
	lane       lane      // of a repeat, or of deferred rows
	rows       []string  // encoded by encodeRow
	batch      int       // see job.batch
	changed    time.Time // for the messages
	deadline   time.Time
	publishAll bool         // otherwise a small result is left in worker.messages
	skipDelay  bool         // see nextLookups
	onLarge    func() error // called before a large result is published; may be nil

	took      time.Duration // in the database
	found     int
	delayed   int   // the found documents that a delay message loads again
	lastSeq   int64 // of the published messages
	owesDelay bool  // delay messages were skipped
}

// isLarge reports whether the rows have many documents each. A lookup does not say which row has.
func (l *lookup) isLarge() bool { return l.found > pace.Combined*len(l.rows) }

// runLookupQuery runs a lookup, and publishes a message for each affected document.
func (w *worker) runLookupQuery(ctx context.Context, finder source.Finder, l *lookup) error {
	w.buf.Reset()
	w.messages = w.messages[:0]

	// The deadline applies only to the database calls. Publishing uses ctx, because canceling a
	// publish to Kafka would make the whole pipeline restart.
	limited, cancel := context.WithDeadline(ctx, l.deadline)
	defer cancel()
	limited, elapsed := source.WithStopwatch(limited)

	e := l.edge
	found := func(keys [][]source.Value) error {
		defer func(since time.Time) { l.took -= time.Since(since) }(time.Now())

		l.found += len(keys)
		if l.isLarge() { // the rows may change again before the lookup ends
			w.queue.recordSize(l)
		}
		if l.found > pace.Combined && l.onLarge != nil {
			if err := l.onLarge(); err != nil {
				return err
			}
		}

		e.usage.updates.Add(uint64(len(keys)))
		return w.publishKeys(ctx, l, keys)
	}

	var err error
	for rows := range slices.Chunk(l.rows, cmp.Or(l.batch, maxRows)) {
		if err = finder.Find(limited, e.root, e.lookup, decodeRows(rows), found); err != nil {
			break
		}
	}
	if err == nil {
		w.queue.recordSize(l)
	}

	l.took += elapsed()
	e.usage.lookupTime.Add(int64(l.took))
	return err
}

func (w *worker) publishKeys(ctx context.Context, l *lookup, keys [][]source.Value) error {
	for part := range slices.Chunk(keys, maxSend) {
		if err := w.appendMessages(l, part); err != nil {
			return fmt.Errorf("%w: %w", source.ErrLookupFailed, err)
		}

		if w.messages[0].Delay > 0 && l.skipDelay {
			l.owesDelay = true
			for i := range w.messages {
				w.messages[i].Delay = 0
			}
		} else if w.messages[0].Delay > 0 {
			l.delayed += len(part)
		}

		if l.found <= pace.Combined && !l.publishAll {
			continue
		}
		if err := w.sender.send(ctx, w.messages); err != nil {
			return err
		}

		l.lastSeq = w.messages[len(w.messages)-1].Seq
		w.buf.Reset()
		w.messages = w.messages[:0]
	}
	return nil
}

func (w *worker) appendMessages(l *lookup, keys [][]source.Value) (err error) {
	l.edge.gen.building.Lock()
	defer l.edge.gen.building.Unlock()

	cause := &source.Change{Committed: l.changed}
	for _, key := range keys {
		if w.messages, err = l.edge.workerBuilder.AppendUpdateForKey(w.messages, &w.buf, cause, key); err != nil {
			return err
		}
	}
	return nil
}
