package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/sink"
)

// ErrReadAgain is returned for rows of which some were not published, because they may have been deleted since they were read:
// they were read too long ago, or too many rows were deleted meanwhile to remember all of them.
var ErrReadAgain = errors.New("the backfill must reread some rows, because they may have been deleted since they were read")

const (
	// A page is published in up to maxParts parts, unless it has fewer messages than minParted and no change waits.
	maxParts, minParted = 16, 250
	// While changes wait, the outlet rests after each part, for restFactor times as long as publishing it took.
	restFactor = 2
	// spreadFor limits all rests of a page together. A page that grows old has to be read again: see maxPageAge.
	spreadFor = 2 * time.Second
)

// Outlet publishes existing rows, beside the changes of the log and under the same lease. It has a sink of its own, because Kafka
// handles the requests of one connection in turn: changes would wait behind the rows. Its methods may be called while the run lasts,
// Publish by one goroutine at a time.
type Outlet struct {
	open       func(context.Context) (sink.Sink, error)
	lease      Lease
	seq        *sequence
	tombstones *recentTombstones
	changed    *changedRows
	status     *Status
	fail       func(error) // ends the run

	sink  sink.Sink                     // opened for the first page
	pairs *pairRegistry                 // of this sink
	parts [maxParts][]kafkasync.Message // reused
}

func (p *Pipeline) newOutlet(lease Lease, of *publisher, fail func(error)) *Outlet {
	return &Outlet{open: p.cfg.OpenSink, lease: lease, seq: of.seq, tombstones: of.tombstones, changed: of.changed, status: p.status, fail: fail}
}

// Send numbers messages and returns once they are durable. It does not yield to the log, and is not for a topic with tombstones. Its
// errors end the run as those of Publish do.
func (o *Outlet) Send(ctx context.Context, messages []kafkasync.Message) error {
	if err := o.seq.stamp(ctx, o.lease, messages, time.Now()); err != nil {
		return err
	}
	return o.deliver(ctx, messages)
}

// Number reserves n sequence numbers and returns the first. If they are reserved before a row is read, each later
// change of the row is published with a higher number.
func (o *Outlet) Number(ctx context.Context, n int64) (int64, error) {
	return o.seq.reserve(ctx, o.lease, n, time.Now())
}

// Publish returns once the messages are durable, and not before the time over has passed. Each message must have its Seq, and Committed
// must be the time at which its row was read. In a topic with tombstones, rows that were deleted since they were read are left out. Any
// error ends the run, except for ErrReadAgain, those of opening the sink and those of class Stop: then Kafka refuses a row, for its size or
// content.
//
// Each partition costs Kafka a request, and changes wait for those that it handles. So many messages go in parts, each of some partitions.
// That takes no longer on a busy machine: reading the next page, and so its size, suffers less.
func (o *Outlet) Publish(ctx context.Context, messages []kafkasync.Message, over time.Duration) error {
	if over == 0 && len(messages) < minParted && o.Behind() == 0 {
		return o.publishPart(ctx, messages)
	}
	began := time.Now()
	parts := o.split(messages)
	for i, part := range parts {
		partBegan := time.Now()
		if partBegan.Sub(began) > over+spreadFor {
			return o.publishPart(ctx, slices.Concat(parts[i:]...))
		}
		if err := o.publishPart(ctx, part); err != nil {
			return err
		}
		took, passed := time.Since(partBegan), time.Since(began)
		rest := over*time.Duration(i+1)/time.Duration(len(parts)) - passed
		if i+1 < len(parts) && o.Behind() > 0 {
			rest = max(rest, min(restFactor*took, over+spreadFor-passed))
		}
		if !wait.For(ctx, rest) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// split returns the messages in parts. All messages of a partition are in the same part, in their order.
func (o *Outlet) split(messages []kafkasync.Message) [][]kafkasync.Message {
	if o.sink == nil { // the first page opens it
		return [][]kafkasync.Message{messages}
	}
	for i := range o.parts {
		o.parts[i] = o.parts[i][:0]
	}
	for i := range messages {
		p := int(o.sink.Partition(&messages[i])+1) % maxParts
		o.parts[p] = append(o.parts[p], messages[i])
	}
	return slices.DeleteFunc(slices.Clone(o.parts[:]), func(part []kafkasync.Message) bool { return len(part) == 0 })
}

func (o *Outlet) publishPart(ctx context.Context, messages []kafkasync.Message) error {
	if err := o.tombstones.lock(ctx); err != nil {
		return err
	}
	defer o.tombstones.unlock()
	messages, err := o.tombstones.withoutDeleted(messages, time.Now())
	if err != nil || len(messages) == 0 {
		return err
	}
	return o.deliver(ctx, messages)
}

func (o *Outlet) deliver(ctx context.Context, messages []kafkasync.Message) error {
	if err := o.publish(ctx, messages); err != nil {
		err = fmt.Errorf("publishing existing rows: %w", err)
		// A sink may not open in the middle of the renewal of a certificate, while that of the changes goes on with the old one.
		if o.sink != nil && kafkasync.ClassOf(err) != kafkasync.Stop {
			o.fail(err)
			return err
		}
		closed := o.Close() // after an error a sink is of no further use
		o.sink = nil
		return errors.Join(err, closed)
	}
	o.status.publishedRows(messages)
	return nil
}

func (o *Outlet) publish(ctx context.Context, messages []kafkasync.Message) error {
	if o.sink == nil {
		opened, err := o.open(ctx)
		if err != nil {
			return err
		}
		o.sink, o.pairs = opened, newPairRegistry(opened, o.lease)
	}
	if err := o.pairs.ensure(ctx, messages); err != nil {
		return err
	}
	return o.sink.Publish(ctx, messages)
}

// Close frees the sink. The run calls it when nothing is published any more.
func (o *Outlet) Close() error {
	if o.sink == nil {
		return nil
	}
	return o.sink.Close()
}

// Changed reports whether a change of the same row may have a delay message that is still to come.
func (o *Outlet) Changed(m *kafkasync.Message) bool { return o.changed.has(m) }

// Created returns how many rows of a table changes have created, as far as this process has published them.
func (o *Outlet) Created(table string) uint64 { return o.status.created(table) }

// Behind returns the age of the oldest change that is not published; 0 if there is none.
func (o *Outlet) Behind() time.Duration { return o.status.behind(time.Now()) }
