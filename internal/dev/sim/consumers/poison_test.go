package consumers

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

var errPoison = errors.New("the handler cannot cope with this row")

// poisons holds the rows on which a reader's handler fails for a while.
type poisons struct {
	mu  sync.Mutex
	all []poisoned
}

type poisoned struct {
	rowKey

	from, to time.Time
}

func (p *poisons) list() []poisoned {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.all)
}

func (p *poisons) add(one poisoned) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.all = append(p.all, one)
}

func (p *poisons) has(table string, id int64) bool {
	return slices.ContainsFunc(p.list(), func(one poisoned) bool { return one.rowKey == rowKey{table, id} && time.Now().Before(one.to) })
}

// hadAnyWithin reports whether some row is poisoned, or has lately been.
func (p *poisons) hadAnyWithin(d time.Duration) bool {
	return slices.ContainsFunc(p.list(), func(one poisoned) bool { return time.Since(one.to) < d })
}

// busyUpdates is how often a poisoned row changes if it is busy.
const busyUpdates = 20

// poison changes a row, on which one reader then fails until its handler is repaired.
func (w *world) poison(e event) bool {
	table, inUse := w.tableOf(e)
	ids := w.idsOf(table)
	if !inUse || len(ids) == 0 {
		return false
	}

	id := ids[e.choice%3%uint64(len(ids))] // a sweep has the key of the first row
	w.readers[e.reader].poisons.add(poisoned{rowKey{table, id}, time.Now(), time.Now().Add(e.lasts)})
	w.after(e.lasts, func() {})

	for i := range 1 + e.choice%2*(busyUpdates-1) {
		w.after(time.Duration(i)*time.Second, func() {
			if w.catalog.rowsOf(table)[id] != "" && !w.catalog.isLocked(table) && !w.catalog.isVacant(table) {
				w.catalog.commit(table, sourcetest.Tx{step(sourcetest.Update, table, id, fmt.Sprint("poison ", w.catalog.changes))}, true)
			}
		})
	}
	return true
}

func (r *reader) letterTopic() string { return r.name + "-dead" }

// judgeLetters allows a poisoned row, and the sweep that fails on it, a first letter and one for
// each minute. Each start of the reader and each redrive can add one.
func (w *world) judgeLetters(r *reader) {
	// Until a reader accepts a table's new name, all messages of that name fail.
	isNewName := func(m kafkasync.Message) bool { return m.Table != firstNameOf(m.Table) }
	bound := r.starts * len(slicesx.Filter(w.Kafka.Records(), isNewName))

	for _, one := range r.poisons.list() {
		minutes := int(one.to.Sub(one.from) / time.Minute)
		bound += 2 * (2 + minutes + 2*(r.starts-1) + r.redrives)
	}

	got := 0
	w.visitLetterTopic(r, func(record *group.Record) {
		if !deadletter.IsResolution(record) {
			got++
		}
	})
	if got > bound {
		w.fail(cheap, "got %d dead letters of %s, want at most %d", got, r.name, bound)
	}
}

func (w *world) visitLetterTopic(r *reader, visit func(*group.Record)) {
	scanner := &grouptest.Scanner{Kafka: w.Kafka.Topics}
	partitions, _ := scanner.Partitions(w.T.Context(), r.letterTopic()) // neither call fails

	for _, p := range partitions {
		_ = scanner.Read(w.T.Context(), []scan.Range{{PartitionKey: p.Key(), To: p.End}}, func(_ int, record *group.Record) bool {
			visit(record)
			return true
		})
	}
}

// redrive is 'kafkasync dlq redrive', once its cause is removed. It is 'dlq discard' for the rows of
// a dropped table. The real commands would open a client.
func (w *world) redrive(r *reader) {
	if r.poisons.hadAnyWithin(0) || len(w.emptied) > 0 || len(w.refused) > 0 {
		return
	}

	letters := deadletter.NewSet(r.letterTopic(), r.name)
	if err := letters.Update(w.T.Context(), &grouptest.Scanner{Kafka: w.Kafka.Topics}); err != nil {
		w.T.Fatal(err)
	}

	r.redrives++
	if w.plan.compacted { // the command refuses, and advises this
		w.rebuildReader(r)
	}

	open := letters.OpenOffsets()[0]
	w.visitLetterTopic(r, func(record *group.Record) {
		if !open[record.Offset] {
			return
		}
		if err := w.redriveLetter(r, record); err != nil {
			w.T.Fatal(err)
		}
	})
}

func (w *world) redriveLetter(r *reader, letter *group.Record) error {
	m := kafkasync.Message{Key: letter.Key, Value: letter.Value}
	if err := new(group.Decoder).DecodeHeaders(&m, letter.Headers, func(string, []byte) {}); err != nil {
		return err
	}
	m.Topic = w.topicOfName(m.Table)
	w.note("redriving the row %s of %s for %s", m.Key, m.Table, r.name)

	table := firstNameOf(m.Table)
	id, _ := strconv.ParseInt(string(m.Key), 10, 64)
	if w.plan.compacted && (m.Sweep > 0 || w.catalog.rowsOf(table)[id] != "") {
		return nil // the rebuild closes it
	}

	if w.plan.compacted || w.catalog.wasDropped(table) && m.Op != kafkasync.Truncated {
		headers, _ := m.AppendHeaders(nil, nil)
		closing := deadletter.Resolution(r.name, m.Topic, broker.Record{Key: m.Key, Value: m.Value, Headers: headers})
		closing = deadletter.ForChange(closing, r.changeIDOfLetter(&m))
		w.Kafka.Topics.Append(r.letterTopic(), 0, grouptest.Record{Key: closing.Key, Value: closing.Value, Headers: closing.Headers})
		return nil
	}

	out, _ := w.Kafka.OpenSink(w.T.Context(), &sim.Host{}) // it never fails
	return out.Publish(w.T.Context(), []kafkasync.Message{m})
}
