package stream

// #cgo CFLAGS: -I${SRCDIR}/../../internal/kafka/rdkafka
// #include <stdlib.h>
// #include "producer.h"
import "C"

import (
	"context"
	"fmt"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
)

// bareProducer is the baseline of each round: a plain C loop over librdkafka, which produces the
// records of the bulk UPDATE without reading a database.
type bareProducer struct{ *rig.Rig }

func (b bareProducer) measure(ctx context.Context, r round) error {
	return r.measureSample(ctx, sameRecords, bareLabel, func() (sample, error) {
		return b.fillNewTopic(ctx, fmt.Sprint("bare", r.number))
	})
}

// warmKafka produces up to about 5 million records before anything is measured. The JVM needs that
// many to compile Kafka's hot code, and until then Kafka is several times slower.
func (b bareProducer) warmKafka(ctx context.Context) error {
	const enough, maxRounds = 5_000_000, 5

	b.Progressf("warming Kafka up")
	for i := range min(maxRounds, (enough+b.Rows-1)/b.Rows) {
		if _, err := b.fillNewTopic(ctx, fmt.Sprint("warm-up", i)); err != nil {
			return fmt.Errorf("warming Kafka up: %w", err)
		}
	}
	return nil
}

func (b bareProducer) fillNewTopic(ctx context.Context, topic string) (s sample, err error) {
	if err := b.Admin.CreateTopics(ctx, topic); err != nil {
		return s, err
	}

	p, free, err := b.open(topic)
	if err != nil {
		return s, err
	}
	defer free()

	return measureBaseline(b.Rows, func() error { return b.produce(ctx, p) })
}

// produce writes a record for each row of the table, with the same key, value and headers as
// kafkasync's, and waits until all are acknowledged.
func (b bareProducer) produce(ctx context.Context, p *C.producer) error {
	headers, free := b.allocHeaders()
	defer free()

	const step = 10_000 // ctx is checked between steps
	seq := time.Now().UnixMicro()
	for id := 1; id <= b.Rows && p.failure == 0; id += step {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		C.producer_write(p, &headers[0], C.int64_t(id), C.int(min(step, b.Rows+1-id)), C.int64_t(seq+int64(id)))
	}

	C.producer_flush(p)
	if p.failure != 0 {
		return fmt.Errorf("producing: %w", ck.NewError(ck.ErrorCode(p.failure), "", false))
	}
	return nil
}

// allocHeaders returns the headers that kafkasync writes, in C memory.
func (b bareProducer) allocHeaders() (headers *[C.MAX_HEADERS]C.header, free func()) {
	m := kafkasync.Message{
		Op:        kafkasync.Updated,
		Pipeline:  database.Name,
		Table:     productsTable(b.Rig),
		Committed: time.Now(),
		Pos:       b.DB.Labels().Pos,
		Delay:     program.LongDelay,
	}
	all, _ := m.AppendHeaders(nil, nil)

	headers = (*[C.MAX_HEADERS]C.header)(C.calloc(C.MAX_HEADERS, C.sizeof_header))
	for i, h := range all {
		headers[i].name = C.CString(h.Key)
		if h.Key != "seq" {
			headers[i].value = C.CString(string(h.Value))
		}
	}

	return headers, func() {
		for _, h := range headers {
			C.free(unsafe.Pointer(h.name))
			C.free(unsafe.Pointer(h.value))
		}
		C.free(unsafe.Pointer(headers))
	}
}

// open starts librdkafka for a topic. Its log goes to stderr.
func (b bareProducer) open(topic string) (p *C.producer, free func(), err error) {
	const size = 512
	output := (*C.char)(C.calloc(size, 1))
	defer C.free(unsafe.Pointer(output))

	conf := C.rd_kafka_conf_new()
	C.rd_kafka_conf_set_events(conf, C.RD_KAFKA_EVENT_DR|C.RD_KAFKA_EVENT_ERROR)
	for property, text := range map[string]string{
		"bootstrap.servers":  b.Kafka.Brokers(),
		"acks":               "all",
		"enable.idempotence": "true",
		"message.timeout.ms": "0",
		"partitioner":        "murmur2_random",
		"linger.ms":          "5",
	} {
		name, value := C.CString(property), C.CString(text)
		result := C.rd_kafka_conf_set(conf, name, value, output, size)
		C.free(unsafe.Pointer(name))
		C.free(unsafe.Pointer(value))
		if result != 0 {
			C.rd_kafka_conf_destroy(conf)
			return nil, nil, fmt.Errorf("setting %s: %s", property, C.GoString(output))
		}
	}

	client := C.rd_kafka_new(C.RD_KAFKA_PRODUCER, conf, output, size)
	if client == nil {
		C.rd_kafka_conf_destroy(conf) // rd_kafka_new takes ownership only on success
		return nil, nil, fmt.Errorf("starting librdkafka: %s", C.GoString(output))
	}

	name := C.CString(topic)
	defer C.free(unsafe.Pointer(name))
	p = &C.producer{
		client:     client,
		topic:      C.rd_kafka_topic_new(client, name, nil),
		reports:    C.rd_kafka_queue_get_main(client),
		queue_full: C.rd_kafka_resp_err_t(ck.ErrQueueFull),
	}

	return p, func() {
		C.rd_kafka_queue_destroy(p.reports)
		C.rd_kafka_topic_destroy(p.topic)
		C.rd_kafka_destroy(client)
	}, nil
}
