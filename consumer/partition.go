package consumer

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// partition is the state of a Kafka partition that is assigned to this process. While the partition
// has a worker goroutine, that worker reads the records. At other times, the groupMember's
// goroutine checks for new records.
//
// Only the groupMember's goroutine may use the fields from p.end through p.fetchErrAt, except that
// the worker also receives from p.stop. p.mu guards the fields below it.
type partition struct {
	rdkafka.PartitionKey

	meta       group.Report // committed with the offsets
	assignedAt time.Time    // when it was assigned

	skipDeduplication bool         // batches are not deduplicated
	awaitsCommits     bool         // Config.Primary is set
	stored            StoredOffset // as last loaded or stored; only the worker uses it
	unfinished        *batch       // left by a worker that was stopped; the next one begins with it
	drops             dropSearch   // only the worker uses it

	done             atomic.Int64              // all messages before this offset are done
	knownEnd         atomic.Int64              // the highest end offset seen, for Status
	handlerStartedAt atomic.Pointer[time.Time] // start of the running handler call; nil if none
	earlyStartedAt   atomic.Pointer[time.Time] // the same for an early call
	failing          atomic.Pointer[failing]   // nil unless the batch or fetching fails
	blocked          atomic.Bool               // by a handler call of an earlier assignment
	poisoned         atomic.Bool               // the message at done has failed by itself
	arrivals         chan struct{}             // tells a waiting worker that records may have arrived

	end int64 // end offset as of the last offset poll; 0 if unknown

	busy   bool                    // it has a worker
	cancel context.CancelCauseFunc // of the handler's context, while it has a worker
	stop   chan struct{}           // closed to stop the worker after the current handler call

	gap           *Gap      // blocks reading until Config.OnGap accepts it
	gapErr        error     // OnGap's result; set before the send to worker.exits
	onGapCalledAt time.Time // when OnGap was last called; zero if never

	fetchErrs  int       // fetch errors since the last record
	fetchErrAt time.Time // when the last fetch error occurred

	mu         sync.Mutex
	reader     group.PartitionReader // nil once it is closed
	maxRecords int                   // of a batch
	maxBytes   int                   // of a batch

	readErr  error     // why no more records can be taken
	fetchErr error     // latest retriable error, until takeFetchError returns it
	newest   time.Time // timestamp of the last record taken

	decode  decoder
	rows    group.MessageIndexByRow
	buffer  []kafkasync.Message // holds the current batch; the next one reuses it
	buffers *sync.Pool          // shared with groupMember
}

// nextBatch returns the next batch. It returns nil if no record has arrived, the worker is
// stopping, or the partition cannot be read (see readingStoppedError).
func (p *partition) nextBatch() *batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isReadableLocked() {
		return nil
	}

	b, end := p.readBatchLocked(p.buffer[:0])
	if b == nil {
		// If the read reached the end of the partition, all messages up to there are done, because
		// the caller finishes each batch before taking the next.
		p.markDone(end)
		if p.buffer != nil { // an idle partition must not keep the memory of its largest batch
			p.buffer = nil
			p.rows = group.NewMessageIndexByRow()
		}
		return nil
	}

	p.buffer = b.pending
	return b
}

// laterBatch is nextBatch for a worker that has not finished its batch.
func (p *partition) laterBatch() *batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isReadableLocked() {
		return nil
	}

	b, _ := p.readBatchLocked(nil)
	return b
}

// readBatchLocked returns the fetched records as a batch, or nil if there are none. end is the
// result of readLocked.
func (p *partition) readBatchLocked(buffer []kafkasync.Message) (_ *batch, end int64) {
	b := batch{pending: buffer}
	end = p.readLocked(&b)
	if b.next == 0 {
		return nil, end
	}

	b.next = max(b.next, end)
	if p.awaitsCommits { // also for those of the messages that deduplication drops
		b.commits = commitsOf(b.pending)
	}
	if !p.skipDeduplication {
		b.deduplicateByRow(&p.rows)
	}
	return &b, end
}

// batchLimit returns the most records of a batch.
func (p *partition) batchLimit() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.maxRecords
}

func (p *partition) isReadableLocked() bool {
	return !wait.IsClosed(p.stop) && p.reader != nil && p.readErr == nil
}

// readLocked adds fetched records to b. It returns the partition's end offset if it has read that
// far, and otherwise -1.
func (p *partition) readLocked(b *batch) int64 {
	records, ok := p.buffers.Get().(*rdkafka.Records)
	if !ok {
		records = &rdkafka.Records{}
	}

	err := p.reader.TakeFetchedRecords(records, p.maxRecords, p.maxBytes, func(r *group.Record) {
		b.add(&p.decode, r)
		p.newest = r.Written
	})
	end, reached := records.PartitionEndOffset()
	if records.Size() <= maxBatchBytes { // a buffer that grew for one large record is freed
		p.buffers.Put(records)
	}

	switch {
	case err == nil:
	// A missing ACL does not count as a retriable error: it ends Run with an error that names the
	// command to grant the ACL.
	case rdkafka.IsRetriedFetchError(err) && !rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed):
		p.fetchErr = err
	default:
		p.readErr = fmt.Errorf("fetching records: %w", err)
	}

	if !reached {
		return -1
	}
	return end
}

// noteProgress makes the messages before the first unfinished one of b committable.
func (p *partition) noteProgress(b *batch) {
	next := b.firstUnfinishedOffset()
	p.poisoned.Store(b.hasFailedAlone(next))
	p.markDone(next)
}

func (p *partition) markDone(offset int64) { p.done.Store(max(p.done.Load(), offset)) }

func (p *partition) seeEnd(offset int64) { p.knownEnd.Store(max(p.knownEnd.Load(), offset)) }

// takeFetchError returns and clears the latest fetch error. librdkafka retries by itself.
func (p *partition) takeFetchError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.fetchErr
	p.fetchErr = nil
	return err
}

// readingStoppedError returns the error that has stopped the reading of the partition, or nil.
func (p *partition) readingStoppedError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.readErr
}

// stopReading makes nextBatch return no more records, and saves the reason, which
// readingStoppedError returns. A batch that was already read still goes to the handler, because
// Kafka may no longer have its records, for example if the topic was recreated.
func (p *partition) stopReading(why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.readErr == nil {
		p.readErr = why
	}
}

func (p *partition) setBatchLimits(maxRecords, size int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.maxRecords = maxRecords
	p.maxBytes = size
	p.buffer = nil
}

// stopWorker makes the worker exit after the current handler call, and reports whether a worker is
// running.
func (p *partition) stopWorker() (busy bool) {
	if !wait.IsClosed(p.stop) {
		close(p.stop)
	}
	return p.busy
}

// close tells the worker to stop, and stops fetching the partition's records. If a handler call is
// still running, the worker exits after that call.
func (p *partition) close() {
	p.stopWorker()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reader != nil {
		p.reader.Close()
		p.reader = nil
	}
}

// lastReadPosition returns how far this process has read the partition. If the process gets the
// partition back later, chooseStartOffsets uses the result to decide where to resume.
func (p *partition) lastReadPosition() lastRead {
	p.mu.Lock()
	defer p.mu.Unlock()
	return lastRead{
		offset:        p.done.Load(),
		outOfRange:    rdkafka.IsOutOfRange(p.readErr),
		newest:        p.newest,
		onGapCalledAt: p.onGapCalledAt,
	}
}
