package rdkafka

// #include "librdkafka.h"
import "C"

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// coordinatorTimeout is the timeout of a request that goes to the cached coordinator or the cached
// list of brokers, which may be down.
const coordinatorTimeout = 2 * time.Second

// fetchBrokerIDs returns the IDs of the cluster's brokers.
func (a *GroupAdmin) fetchBrokerIDs(ctx context.Context) ([]int32, error) {
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}

	a.discardEvents()
	return callAsync(ctx, a.client, func() ([]int32, error) {
		ids, err := a.client.brokerIDs(timeUntilDeadline(ctx))
		a.mu.Lock()
		defer a.mu.Unlock()
		a.lastBrokers = ids
		return ids, err
	})
}

func (c *Consumer) brokerIDs(limit time.Duration) (ids []int32, _ error) {
	var metadata *C.struct_rd_kafka_metadata
	if err := errorFromCode(C.rd_kafka_metadata(c.handle, 0, nil, &metadata, C.int(limit.Milliseconds()))); err != nil {
		return nil, err
	}
	defer C.rd_kafka_metadata_destroy(metadata)

	for _, b := range unsafe.Slice(metadata.brokers, metadata.broker_cnt) {
		ids = append(ids, int32(b.id))
	}
	if len(ids) == 0 { // from a broker that has just started
		return nil, ck.NewError(ck.ErrBrokerNotAvailable, "the cluster lists no brokers", false)
	}
	return ids, nil
}

// callAsync returns the result of a call that cannot be canceled, or abandons it when ctx ends.
func callAsync[T any](ctx context.Context, c *Consumer, call func() (T, error)) (none T, _ error) {
	answered := make(chan adminResult[T], 1)
	c.calls.Go(func() {
		value, err := call()
		answered <- adminResult[T]{value: value, err: err}
	})

	select {
	case r := <-answered:
		return r.value, r.err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

// discardEvents empties the client's queue, which would grow with every connection error.
func (a *GroupAdmin) discardEvents() {
	for {
		event := C.rd_kafka_queue_poll(a.client.queue, 0)
		if event == nil {
			return
		}
		a.client.convertEvent(event) // adds the bootstrap brokers again if all brokers are down
		C.rd_kafka_event_destroy(event)
	}
}

// askCoordinator sends a request to a group's coordinator, and returns the response. It first tries
// the cached coordinator, or the cached list of brokers if no coordinator is known. If that fails,
// it fetches the current list and asks every broker, and repeats this while the group has no
// coordinator.
func askCoordinator[T any](ctx context.Context, a *GroupAdmin, group string, request adminRequest[T]) (value T, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()

	a.discardEvents()

	a.mu.Lock()
	known := a.lastBrokers
	if coordinator, ok := a.coordinators[group]; ok {
		known = []int32{coordinator}
	}
	a.mu.Unlock()

	ask := func(ctx context.Context, brokers []int32) {
		var coordinator int32
		if value, coordinator, err = request.sendToBrokers(ctx, a.client, brokers); err == nil {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.coordinators[group] = coordinator
		}
	}

	if len(known) > 0 {
		limited, cancel := context.WithTimeout(ctx, coordinatorTimeout)
		ask(limited, known)
		cancel()
		if IsConclusive(err) {
			return value, err
		}
	}

	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		var brokers []int32
		if brokers, err = a.fetchBrokerIDs(ctx); err == nil {
			ask(ctx, brokers)
		}
		if IsConclusive(err) || !wait.For(ctx, pause) {
			return value, err
		}
	}
}

// IsConclusive reports whether err is nil, or a broker's answer that neither another broker nor a
// retry would change.
func IsConclusive(err error) bool {
	var e ck.Error
	// A broker's error codes are positive, and librdkafka's own codes are negative.
	return err == nil || errors.As(err, &e) && e.Code() > 0 && !IsTransient(err)
}

// adminRequest is a request of librdkafka's admin API.
type adminRequest[T any] struct {
	send  func(*C.rd_kafka_AdminOptions_t, *C.rd_kafka_queue_t)
	parse func(result *C.rd_kafka_event_t) (T, error)
}

type adminResult[T any] struct {
	value  T
	broker int32 // the broker that responded
	err    error
}

// sendToBrokers sends the request to each of the brokers. It returns the first conclusive response
// and its broker, or else the last error.
func (r adminRequest[T]) sendToBrokers(ctx context.Context, c *Consumer, brokers []int32) (value T, broker int32, err error) {
	if err := context.Cause(ctx); err != nil {
		return value, 0, err
	}

	results := make(chan adminResult[T], len(brokers))
	for _, broker := range brokers {
		// A request may still be running when sendToBrokers returns. Close waits for the goroutines
		// in c.calls, so it never destroys the client during a request.
		c.calls.Go(func() {
			value, err := r.run(c, broker, timeUntilDeadline(ctx))
			results <- adminResult[T]{value, broker, err}
		})
	}

	for range brokers {
		select {
		case result := <-results:
			err = result.err
			if IsConclusive(err) {
				return result.value, result.broker, err
			}
		case <-ctx.Done():
			return value, 0, errors.Join(context.Cause(ctx), err)
		}
	}
	return value, 0, err
}

// run sends the request to one broker, and waits for the response.
func (r adminRequest[T]) run(c *Consumer, broker int32, timeout time.Duration) (value T, err error) {
	queue := C.rd_kafka_queue_new(c.handle)
	defer C.rd_kafka_queue_destroy(queue)

	options := C.rd_kafka_AdminOptions_new(c.handle, C.RD_KAFKA_ADMIN_OP_ANY)
	defer C.rd_kafka_AdminOptions_destroy(options)
	// The error is ignored, because setting the timeout can fail only for values above one hour.
	C.rd_kafka_AdminOptions_set_request_timeout(options, C.int(timeout.Milliseconds()), nil, 0)
	if err := errorFromCode(C.rd_kafka_AdminOptions_set_broker(options, C.int32_t(broker), nil, 0)); err != nil {
		return value, fmt.Errorf("directing an admin request to broker %d: %w", broker, err)
	}

	r.send(options, queue)
	// librdkafka delivers a result for each request within its timeout. Allow twice the timeout,
	// because DescribeConsumerGroups may send two requests in a row.
	event := C.rd_kafka_queue_poll(queue, C.int((2*timeout + BlockingCallTimeout).Milliseconds()))
	if event == nil {
		return value, ck.NewError(ck.ErrTimedOut, "", false)
	}
	defer C.rd_kafka_event_destroy(event)

	if err := errorFromCode(C.rd_kafka_event_error(event)); err != nil {
		return value, err
	}
	return r.parse(event)
}
