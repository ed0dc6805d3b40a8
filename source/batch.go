package source

import "time"

// The sizes of a batch's arenas. Only a large value gets more, and only until Reset.
const (
	minArenaBytes = 4 << 10
	maxArenaBytes = 2 * MaxBatchBytes
)

// Batch is a sequence of changes in commit order.
//
// If Pos is set, the stream may be reopened at Pos once this batch and all earlier batches are
// stored durably. Pos is normally the end of the batch's last complete transaction. If the server
// could still lose the newest transactions, Pos is the end of an earlier transaction. Changes of an
// incomplete transaction may follow Pos. An empty batch advances Pos past WAL or binlog that holds
// no captured changes.
//
// A Batch keeps its memory across Reset, so that reading does not allocate per row. The zero Batch
// is ready to use.
type Batch struct {
	Changes []Change
	Altered []Alteration // those of a captured table are merged into one; Pos applies to these too
	Pos     Position
	Behind  int64 // bytes of WAL or binlog known to follow this batch; 0 when caught up
	// Synchronous is set if the server's commits wait for a standby. Other sessions may then see the
	// changes only much later.
	Synchronous bool

	// Busy, if not nil, is closed once the caller of Stream.Next can use the batch. Until then, the
	// stream keeps adding to a batch that is not full. Reset leaves Busy unchanged.
	Busy <-chan struct{}

	values []Value
	bytes  []byte
	size   int
}

// Reset empties the batch, and keeps its usual memory. Its earlier changes are no longer valid.
func (b *Batch) Reset() {
	clear(b.Changes) // drops references to tables of older schemas
	b.Changes = b.Changes[:0]
	b.Altered = b.Altered[:0]
	b.Pos = ""
	b.Behind = 0
	b.Synchronous = false

	if b.size > maxArenaBytes {
		b.values, b.bytes = nil, nil
	}

	b.size = 0
	b.values = b.values[:0]
	b.bytes = b.bytes[:0]
}

// Size returns the approximate size of the batch's changes in bytes.
func (b *Batch) Size() int { return b.size }

// IsFull reports whether the batch has reached one of its limits.
func (b *Batch) IsFull() bool { return len(b.Changes) >= MaxBatchChanges || b.size >= MaxBatchBytes }

// AllocRow returns n zero values, which are valid until Reset.
func (b *Batch) AllocRow(n int) []Value {
	if len(b.values)+n > cap(b.values) {
		// The old array is not copied. Rows returned earlier still point into it and stay valid.
		b.values = make([]Value, 0, max(n, 2*cap(b.values), minArenaBytes/32))
	}
	at := len(b.values)
	b.values = b.values[:at+n]
	row := b.values[at : at+n : at+n]
	clear(row)
	b.size += 32 * n
	return row
}

// CopyToArena returns a copy of p, which is valid until Reset.
func (b *Batch) CopyToArena(p []byte) []byte {
	if len(b.bytes)+len(p) > cap(b.bytes) {
		b.bytes = make([]byte, 0, max(len(p), min(2*cap(b.bytes), maxArenaBytes), minArenaBytes))
	}
	at := len(b.bytes)
	b.bytes = append(b.bytes, p...)
	b.size += len(p)
	return b.bytes[at:len(b.bytes):len(b.bytes)]
}

// CopyRow returns a copy of row, which is valid until Reset; nil stays nil.
func (b *Batch) CopyRow(row []Value) []Value {
	if row == nil {
		return nil
	}

	copied := b.AllocRow(len(row))
	for i := range row {
		copied[i].Kind = row[i].Kind
		if len(row[i].Bytes) > 0 {
			copied[i].Bytes = b.CopyToArena(row[i].Bytes)
		}
	}
	return copied
}

// A batch ends at whichever limit it reaches first. Kafka accepts about 100k messages per second,
// so publishing a full batch takes well under the 200 ms between two checkpoints.
const (
	MaxBatchChanges = 8192
	MaxBatchBytes   = 4 << 20
)

const (
	lingerMinLagBytes = 64 << 10 // minimum lag, in bytes, at which a stream waits for more changes
	lingerMaxChanges  = 4096
	lingerDuration    = 5 * time.Millisecond
)

// BatchLinger decides when a stream returns a batch. Each batch costs a round trip to Kafka, and
// over TLS one read may hold only one row. So a batch stays open while the caller is busy, and for
// a moment if more changes are known to follow. Use a new zero value for each batch.
type BatchLinger struct {
	// InTx is set by the stream while the rest of a committed transaction is on its way.
	InTx bool

	until time.Time
	busy  <-chan struct{}
}

// IsBatchReady reports whether the batch can be returned now.
func (l *BatchLinger) IsBatchReady(b *Batch, now time.Time) bool {
	if len(b.Changes) == 0 && b.Pos == "" { // also after a rollback has emptied the batch
		l.until = time.Time{}
		l.busy = nil
		return false
	}

	if !l.IsWaiting() {
		l.until = now.Add(lingerDuration)
		l.busy = b.Busy
	}

	select {
	case <-l.busy:
		l.busy = nil
	default:
	}

	if b.IsFull() {
		return true
	}
	if l.busy != nil {
		return false
	}

	more := l.InTx || b.Behind >= lingerMinLagBytes
	return !more || len(b.Changes) == 0 || len(b.Changes) >= lingerMaxChanges || !now.Before(l.until)
}

// IsWaiting reports whether the batch has changes or a position, and waits for more. The stream
// must return such a batch before it reports an error.
func (l *BatchLinger) IsWaiting() bool { return !l.until.IsZero() }

// Busy returns the batch's Busy channel while the batch waits for the caller, and otherwise nil.
func (l *BatchLinger) Busy() <-chan struct{} { return l.busy }

// HeldBytes returns the size of a batch that waits for the caller, which counts as lag.
func (l *BatchLinger) HeldBytes(b *Batch) int64 {
	if l.busy == nil {
		return 0
	}
	return int64(b.size)
}

// Deadline returns when the stream stops waiting for more changes, or zero if no time limits that.
func (l *BatchLinger) Deadline() time.Time {
	if l.busy != nil {
		return time.Time{}
	}
	return l.until
}
