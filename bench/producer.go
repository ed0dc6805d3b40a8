package main

// #cgo CFLAGS: -I${SRCDIR}/../internal/kafka/rdkafka
// #include <stdlib.h>
// #include "producer.h"
import "C"

import (
	"context"
	"fmt"
	"os"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
)

// sameRecords is the report label of the baseline that produces the same records as kafkasync,
// without reading a database.
const sameRecords = "same records, no database"

// benchmarkPlainCProducer measures how fast Kafka accepts the bulk UPDATE's records from a plain C
// loop over librdkafka.
func (b *bench) benchmarkPlainCProducer(ctx context.Context, round int, r *benchReport) error {
	if err := b.awaitIdle(ctx); err != nil {
		return err
	}
	s, err := b.measurePlainCProducer(ctx, fmt.Sprint("bare", round))
	if err != nil {
		return err
	}
	b.progressf("round %d: %s: %s", round, bareProducer, s)
	r.addSample(sameRecords, bareProducer, s)
	return nil
}

// warmKafka produces up to about 5 million records before anything is measured. The JVM needs that
// many to compile Kafka's hot code, and until then Kafka is several times slower.
func (b *bench) warmKafka(ctx context.Context) error {
	const enough, maxRounds = 5_000_000, 5
	b.progressf("warming Kafka up")
	for i := range min(maxRounds, (enough+b.o.rows-1)/b.o.rows) {
		if _, err := b.measurePlainCProducer(ctx, fmt.Sprint("warm-up", i)); err != nil {
			return fmt.Errorf("warming Kafka up: %w", err)
		}
	}
	return nil
}

// measurePlainCProducer times writing the bulk UPDATE's records to a new topic.
func (b *bench) measurePlainCProducer(ctx context.Context, topic string) (s sample, err error) {
	if err := createTopic(ctx, b.admin, topic); err != nil {
		return s, err
	}
	p, free, err := b.openProducer(topic)
	if err != nil {
		return s, err
	}
	defer free()
	before, err := readCPUUsage(os.Getpid(), 0)
	if err != nil {
		return s, err
	}
	began := time.Now()
	if err := b.produceOneRecordPerRow(ctx, p); err != nil {
		return s, fmt.Errorf("producing: %w", err)
	}
	s.rows, s.took = b.o.rows, time.Since(began)
	after, err := readCPUUsage(os.Getpid(), 0)
	s.setCPUTimes(before, after)
	return s, err
}

// produceOneRecordPerRow writes a record for each row of the table, with the same key, value and
// headers as kafkasync's, and waits until all are acknowledged.
func (b *bench) produceOneRecordPerRow(ctx context.Context, p *C.producer) error {
	headers, free := b.allocHeadersInC()
	defer free()
	const step = 10_000 // ctx is checked between steps
	seq := time.Now().UnixMicro()
	for id := 1; id <= b.o.rows && p.failure == 0; id += step {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		C.producer_write(p, &headers[0], C.int64_t(id), C.int(min(step, b.o.rows+1-id)), C.int64_t(seq+int64(id)))
	}
	C.producer_flush(p)
	if p.failure != 0 {
		return ck.NewError(ck.ErrorCode(p.failure), "", false)
	}
	return nil
}

// allocHeadersInC returns the headers that kafkasync writes, in C memory.
func (b *bench) allocHeadersInC() (headers *[C.MAX_HEADERS]C.header, free func()) {
	labels := b.db.labelsAndSampleHeaders()
	m := kafkasync.Message{Op: kafkasync.Updated, Pipeline: databaseName, Table: labels.table, Committed: time.Now(), Pos: labels.pos, Delay: longDelay}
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

// openProducer starts librdkafka for a topic. Its log goes to stderr.
func (b *bench) openProducer(topic string) (p *C.producer, free func(), err error) {
	const size = 512
	output := (*C.char)(C.calloc(size, 1))
	defer C.free(unsafe.Pointer(output))
	conf := C.rd_kafka_conf_new()
	C.rd_kafka_conf_set_events(conf, C.RD_KAFKA_EVENT_DR|C.RD_KAFKA_EVENT_ERROR)
	for property, text := range map[string]string{
		"bootstrap.servers": b.kafka.Brokers(), "acks": "all", "enable.idempotence": "true", "message.timeout.ms": "0",
		"partitioner": "murmur2_random", "linger.ms": "5",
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
	p = &C.producer{client: client, topic: C.rd_kafka_topic_new(client, name, nil), reports: C.rd_kafka_queue_get_main(client), queue_full: C.rd_kafka_resp_err_t(ck.ErrQueueFull)}
	return p, func() {
		C.rd_kafka_queue_destroy(p.reports)
		C.rd_kafka_topic_destroy(p.topic)
		C.rd_kafka_destroy(client)
	}, nil
}
