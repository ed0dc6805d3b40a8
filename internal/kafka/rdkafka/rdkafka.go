// Package rdkafka is a Kafka client that calls librdkafka in batches: a single call produces many
// records, returns many delivery reports, or reads many records. Without batching, cgo calls and
// per-record events take most of the CPU time.
//
// It uses the librdkafka that confluent-kafka-go bundles, so the program contains one copy, and
// errors are confluent-kafka-go's.
//
// The caller states how much memory each produced record takes. The Report that acknowledges the
// record returns that amount, exactly once, so the caller can track the bytes in flight. The
// records of an assigned partition arrive in order, from that partition's own queue. C code never
// calls Go and never keeps a pointer to Go memory.
//
// A client and its queue, topics, partitions and cached headers are C memory until Close frees
// them. A librdkafka event is owned by the Poll call that dequeued it.
package rdkafka

// #include "bulk.h"
import "C"

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// errorTextSize is the buffer size for librdkafka's error messages. Longer ones are truncated.
const errorTextSize = 512

// cString returns s in Go memory, for a call that keeps no pointer to its argument.
func cString(s string) *C.char { return (*C.char)(unsafe.Pointer(unsafe.StringData(s + "\x00"))) }

// client is an instance of librdkafka.
type client struct {
	handle *C.rd_kafka_t
	queue  *C.rd_kafka_queue_t // polled for events

	brokers       string         // bootstrap.servers
	calls         sync.WaitGroup // background librdkafka calls; Close waits for them
	closing       chan struct{}  // closed by Close
	addingBrokers atomic.Bool    // restoreBootstrapBrokers is running

	tokens *tokenRenewer // nil without UseTokens
}

// addBrokersTries is how many times restoreBootstrapBrokers adds the bootstrap brokers, at
// intervals of one second. librdkafka takes up to a second to forget the old brokers.
const addBrokersTries = 5

// restoreBootstrapBrokers adds the bootstrap brokers again after librdkafka has lost all brokers.
//
// A newly started broker briefly reports that the cluster has no brokers. librdkafka 2.15 then
// forgets all brokers and schedules a re-bootstrap. But a race can cancel the re-bootstrap: if the
// thread that handles the response is slower than the last broker's thread,
// rd_kafka_handle_Metadata calls rd_kafka_rebootstrap_tmr_stop too late. No other re-bootstrap is
// scheduled, so without restoreBootstrapBrokers the client would never connect again.
func (c *client) restoreBootstrapBrokers() {
	if c.addingBrokers.Swap(true) {
		return
	}

	c.calls.Go(func() {
		defer c.addingBrokers.Store(false)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for range addBrokersTries {
			select {
			case <-tick.C:
				C.rd_kafka_brokers_add(c.handle, cString(c.brokers))
			case <-c.closing:
				return
			}
		}
	})
}

// newClientHandle creates an instance of librdkafka with these properties. It does not wait for a
// broker.
func newClientHandle(kind C.rd_kafka_type_t, properties map[string]string, events C.int) (*C.rd_kafka_t, error) {
	conf := C.rd_kafka_conf_new()

	names := slices.Sorted(maps.Keys(properties))
	// Set this property first, because plugins define properties of their own.
	const plugins = "plugin.library.paths"
	if at, ok := slices.BinarySearch(names, plugins); ok {
		names = slices.Insert(slices.Delete(names, at, at+1), 0, plugins)
	}

	for _, name := range names {
		if err := setProperty(conf, name, properties[name]); err != nil {
			C.rd_kafka_conf_destroy(conf)
			return nil, err
		}
	}
	// Without the log queue librdkafka would write to stderr.
	if err := setProperty(conf, "log.queue", "true"); err != nil {
		C.rd_kafka_conf_destroy(conf)
		return nil, err
	}

	C.rd_kafka_conf_set_events(conf, events|C.RD_KAFKA_EVENT_ERROR|C.RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH)
	if kind == C.RD_KAFKA_PRODUCER {
		C.ks_report_throttling(conf)
		C.ks_discard_on_close(conf)
	}

	text := &new([errorTextSize]C.char)[0]
	handle := C.rd_kafka_new(kind, conf, text, errorTextSize)
	if handle == nil {
		C.rd_kafka_conf_destroy(conf) // on success, the client owns conf
		return nil, ck.NewError(ck.ErrInvalidArg, C.GoString(text), false)
	}
	return handle, nil
}

func setProperty(conf *C.rd_kafka_conf_t, name, value string) error {
	text := &new([errorTextSize]C.char)[0]
	if C.rd_kafka_conf_set(conf, cString(name), cString(value), text, errorTextSize) != 0 {
		return ck.NewError(ck.ErrInvalidArg, C.GoString(text), false)
	}
	return nil
}

// FatalError returns the error that made the client unusable, or nil.
func (c *client) FatalError() error {
	text := &new([errorTextSize]C.char)[0]
	if code := C.rd_kafka_fatal_error(c.handle, text, errorTextSize); code != 0 {
		return ck.NewError(ck.ErrorCode(code), C.GoString(text), true)
	}
	return nil
}

// revealFatal replaces the bare "Fatal error", with which an unusable client refuses a call, by its
// cause.
func (c *client) revealFatal(err error) error {
	if IsCode(err, ck.ErrFatal) {
		return cmp.Or(c.FatalError(), err)
	}
	return err
}

// convertEvent converts a log, error or token event to a confluent-kafka-go value. It returns nil
// for other events.
func (c *client) convertEvent(event *C.rd_kafka_event_t) any {
	switch C.rd_kafka_event_type(event) {
	case C.RD_KAFKA_EVENT_LOG:
		var tag, text *C.char
		var level C.int
		C.rd_kafka_event_log(event, &tag, &text, &level)
		return ck.LogEvent{Tag: C.GoString(tag), Message: C.GoString(text), Level: int(level), Timestamp: time.Now()}
	case C.RD_KAFKA_EVENT_ERROR:
		if C.rd_kafka_event_error_is_fatal(event) != 0 {
			if cause := c.FatalError(); cause != nil {
				return cause // the event says only that there is a fatal error
			}
		}
		code := ck.ErrorCode(C.rd_kafka_event_error(event))
		if code == ck.ErrAllBrokersDown {
			c.restoreBootstrapBrokers()
		}

		err := ck.NewError(code, C.GoString(C.rd_kafka_event_error_string(event)), false)
		if c.tokens != nil && IsAuthFailure(err) && !isTokenFailure(err) {
			c.tokens.reportRefusal()
		}
		return err
	case C.RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH:
		if c.tokens != nil {
			return nil
		}
		return ck.NewError(ck.ErrAuthentication, "SASL/OAUTHBEARER requires a token provider: set sasl.oauthbearer.method=oidc for OIDC, "+
			"kafka.aws_iam_region for Amazon MSK, or Config.Token in a Go consumer", false)
	default:
		return nil
	}
}

// errorFromCode returns the error for a librdkafka error code, or nil for 0.
func errorFromCode(code C.rd_kafka_resp_err_t) error {
	if code == 0 {
		return nil
	}
	return ck.NewError(ck.ErrorCode(code), "", false)
}
