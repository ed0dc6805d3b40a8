package sourcetest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// memoryStream reads the log of a Memory. A stream counts as connected only while Memory.stream
// points to that stream.
type memoryStream struct {
	m    *Memory
	done int // number of transactions that were returned completely; guarded by m.mu
	row  int // number of rows already returned from the next transaction
}

// Next implements source.Stream.
func (s *memoryStream) Next(ctx context.Context, b *source.Batch) error {
	b.Reset()
	if err := s.m.hook(BeforeNext); err != nil {
		return err
	}

	for busy := b.Busy; ; {
		moved, err := s.fillBatch(b)
		if err != nil {
			return err
		}
		if len(b.Changes) >= s.m.limit || (len(b.Changes) > 0 || b.Pos != "") && busy == nil {
			return s.m.hook(AfterNext)
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-busy:
			busy = nil
		case <-moved:
		}
	}
}

// fillBatch adds the available changes to b, up to the limit. It returns a channel that is closed
// when there may be more.
func (s *memoryStream) fillBatch(b *source.Batch) (<-chan struct{}, error) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.stream != s {
		return nil, errors.New("reading the log: the stream is closed")
	}

	for s.done < len(s.m.log) {
		t := s.m.log[s.done]
		for s.row < len(t.rows) && len(b.Changes) < s.m.limit {
			b.Changes = append(b.Changes, t.rows[s.row].toSourceChange(b, t, s.done+1))
			s.row++
		}
		if s.row < len(t.rows) {
			break
		}

		s.done++
		s.row = 0
		b.Pos = formatMemoryPosition(s.done)
	}

	b.Behind = 0
	for _, t := range s.m.log[s.done:] {
		b.Behind += int64(len(t.rows))
	}
	b.Behind -= int64(s.row)
	return s.m.changed, nil
}

// toSourceChange converts the change to a source.Change, allocating its values in the batch b.
func (c *change) toSourceChange(b *source.Batch, t *transaction, number int) source.Change {
	out := source.Change{Table: c.table, Op: c.op, Committed: t.committed, Place: placeOf(number)}
	if c.op == kafkasync.Truncated {
		return out
	}

	if c.key != nil {
		out.New = keyOnlyRow(b, c.table, c.key)
		out.New[len(c.key)] = source.Value{Kind: source.Text, Bytes: b.CopyToArena([]byte(c.text))}
		for i := len(c.key) + 1; i < len(out.New); i++ {
			out.New[i].Kind = source.Null
		}
	}
	if c.old != nil {
		out.Old = keyOnlyRow(b, c.table, c.old)
	}
	if c.old != nil && c.oldText != "" {
		out.Old[len(c.old)] = source.Value{Kind: source.Text, Bytes: b.CopyToArena([]byte(c.oldText))}
	}
	return out
}

// keyOnlyRow returns a row with only its key set.
func keyOnlyRow(b *source.Batch, table *source.Table, key []int64) []source.Value {
	row := b.AllocRow(len(table.Columns))
	var digits [20]byte
	for i, k := range key {
		kind := source.BigInt
		if table.Columns[i] == "line" {
			kind = source.Int
		}
		row[i] = source.Value{Kind: kind, Bytes: b.CopyToArena(strconv.AppendInt(digits[:0], k, 10))}
	}
	return row
}

// Confirm implements source.Stream. When it returns, the log before p can no longer be read.
func (s *memoryStream) Confirm(_ context.Context, p source.Position) error {
	if err := s.m.hook(BeforeConfirm); err != nil {
		return err
	}
	if err := s.discardLogBefore(p); err != nil {
		return err
	}
	return s.m.hook(AfterConfirm)
}

func (s *memoryStream) discardLogBefore(p source.Position) error {
	number, err := parseMemoryPosition(p)
	if err != nil {
		return fmt.Errorf("confirming: %w", err)
	}

	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	switch {
	case s.m.stream != s:
		return errors.New("confirming: the stream is closed")
	case number > s.done:
		return fmt.Errorf("confirming %q: only %d transactions were read", p, s.done)
	}

	s.m.confirmed = max(s.m.confirmed, number)
	return nil
}

// Close implements source.Stream.
func (s *memoryStream) Close() error {
	if err := s.m.hook(BeforeClose); err != nil {
		return err
	}

	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.stream == s {
		s.m.stream = nil
		s.m.wakeStreams()
	}
	return nil
}

// Behind leaves the lag to Batch.Behind.
func (*memoryStream) Behind() (bytes int64, since time.Time) { return -1, time.Time{} }

func (*memoryStream) ClockOffset() time.Duration { return 0 }
func (*memoryStream) Silence() time.Duration     { return 0 }

func placeOf(transaction int) string { return "m" + strconv.Itoa(transaction) }

// LastPlace returns the source.Change.Place of the last transaction.
func (m *Memory) LastPlace() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return placeOf(len(m.log))
}
