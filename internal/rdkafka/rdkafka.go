// Package rdkafka is a Kafka client that talks to librdkafka in batches: one call
// produces many records, one call returns the delivery reports of many, and one call
// reads many. Without batching, the cgo calls and an event for each record take most
// of a record's CPU time.
//
// It uses the librdkafka that confluent-kafka-go contains and links, so there is one
// librdkafka in the program, and errors are confluent-kafka-go's.
//
// A Report contains a record's cost once, with its acknowledgement. The records of an
// assigned partition come in order, from a queue of that partition alone. C code never
// calls Go and never keeps a pointer to Go memory.
//
// A client, its queue, its topics, its partitions and the headers that it keeps are C memory until
// Close frees them. An event belongs to the call of Poll that took it.
package rdkafka

// #include <stdlib.h>
// #include "librdkafka.h"
import "C"

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// errorTextSize is the size of the buffers for librdkafka's error texts, which are cut to it.
const errorTextSize = 512

// client is an instance of librdkafka.
type client struct {
	handle *C.rd_kafka_t
	queue  *C.rd_kafka_queue_t // polled for events

	brokers   string         // bootstrap.servers
	calls     sync.WaitGroup // calls of librdkafka in goroutines of their own; Close waits for them
	closing   chan struct{}  // closed by Close
	returning atomic.Bool    // addBrokers is under way

	stopTokens func() // nil without UseTokens
}

// addFor is how many times, once a second, addBrokers tells librdkafka its brokers. It takes librdkafka up to a second to forget the old ones.
const addFor = 5

// addBrokers tells librdkafka the addresses of its brokers again, after it has lost all of them. A broker that has just started answers
// for a moment that the cluster has no brokers. librdkafka 2.15 then forgets all that it knows, and schedules a look at bootstrap.servers.
// But if the thread that handles the answer is slower than that of the last broker, it cancels the look (rd_kafka_rebootstrap_tmr_stop in
// rd_kafka_handle_Metadata), and no later one is ever scheduled: without addBrokers the client would never connect again.
func (c *client) addBrokers() {
	if c.returning.Swap(true) {
		return
	}
	c.calls.Go(func() {
		defer c.returning.Store(false)
		brokers := C.CString(c.brokers)
		defer C.free(unsafe.Pointer(brokers))
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for range addFor {
			select {
			case <-tick.C:
				C.rd_kafka_brokers_add(c.handle, brokers)
			case <-c.closing:
				return
			}
		}
	})
}

// start creates an instance of librdkafka with these properties. It does not wait for a broker.
func start(kind C.rd_kafka_type_t, properties map[string]string, events C.int) (*C.rd_kafka_t, error) {
	conf := C.rd_kafka_conf_new()
	names := slices.Sorted(maps.Keys(properties))
	const plugins = "plugin.library.paths" // set first, because plugins define properties of their own
	if at, ok := slices.BinarySearch(names, plugins); ok {
		names = slices.Insert(slices.Delete(names, at, at+1), 0, plugins)
	}
	for _, name := range names {
		if err := set(conf, name, properties[name]); err != nil {
			C.rd_kafka_conf_destroy(conf)
			return nil, err
		}
	}
	// Without the log queue librdkafka would write to stderr.
	if err := set(conf, "log.queue", "true"); err != nil {
		C.rd_kafka_conf_destroy(conf)
		return nil, err
	}
	C.rd_kafka_conf_set_events(conf, events|C.RD_KAFKA_EVENT_ERROR|C.RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH)

	text := (*C.char)(C.malloc(errorTextSize))
	defer C.free(unsafe.Pointer(text))
	handle := C.rd_kafka_new(kind, conf, text, errorTextSize)
	if handle == nil {
		C.rd_kafka_conf_destroy(conf) // after a success the client owns it
		return nil, ck.NewError(ck.ErrInvalidArg, C.GoString(text), false)
	}
	return handle, nil
}

func set(conf *C.rd_kafka_conf_t, name, value string) error {
	cName, cValue := C.CString(name), C.CString(value)
	defer C.free(unsafe.Pointer(cName))
	defer C.free(unsafe.Pointer(cValue))
	text := (*C.char)(C.malloc(errorTextSize))
	defer C.free(unsafe.Pointer(text))
	if C.rd_kafka_conf_set(conf, cName, cValue, text, errorTextSize) != 0 {
		return ck.NewError(ck.ErrInvalidArg, C.GoString(text), false)
	}
	return nil
}

// FatalError returns the fatal error after which the client cannot be used any more, or nil.
func (c *client) FatalError() error {
	text := (*C.char)(C.malloc(errorTextSize))
	defer C.free(unsafe.Pointer(text))
	if code := C.rd_kafka_fatal_error(c.handle, text, errorTextSize); code != 0 {
		return ck.NewError(ck.ErrorCode(code), C.GoString(text), true)
	}
	return nil
}

// read returns an event as a value of confluent-kafka-go, or nil if its type is not one of those below.
func (c *client) read(event *C.rd_kafka_event_t) any {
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
			c.addBrokers()
		}
		return ck.NewError(code, C.GoString(C.rd_kafka_event_error_string(event)), false)
	case C.RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH:
		if c.stopTokens != nil {
			return nil
		}
		return ck.NewError(ck.ErrAuthentication, "SASL/OAUTHBEARER requires a token provider: set sasl.oauthbearer.method=oidc for OIDC, "+
			"kafka.aws_iam_region for Amazon MSK, or Config.Token in a Go consumer", false)
	default:
		return nil
	}
}

// failure returns the error for a code of librdkafka; nil for 0.
func failure(code C.rd_kafka_resp_err_t) error {
	if code == 0 {
		return nil
	}
	return ck.NewError(ck.ErrorCode(code), "", false)
}
