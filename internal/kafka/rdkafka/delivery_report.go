package rdkafka

// #include "bulk.h"
import "C"

import "time"

// Report is the result of one Producer.Poll: a summary of delivery reports, or an error or log line
// from librdkafka.
type Report struct {
	Records, Bytes int64 // acknowledged records, and their total memoryBytes (see Batch.Add)
	// Appended is the newest LogAppendTime of the acknowledged records, or zero if none has one. A
	// batch that was resent after a lost response keeps the time of its first arrival.
	Appended time.Time
	// Throttled is the longest pause that a broker has imposed because of a quota.
	Throttled time.Duration
	// Refused is the error of the first record that failed, if any, and Topic is that record's
	// topic. ErrOffsetOutOfRange is a special case: Kafka accepted the record, but at a lower
	// offset than an earlier record. That shows that the partition's log was truncated.
	Refused error
	Topic   string
	// Event is a ck.Error, a ck.LogEvent, or nil.
	Event any
}

// Poll waits until there are delivery reports or an event, or Interrupt is called.
func (p *Producer) Poll() Report {
	var c C.ks_report
	C.ks_poll(p.queue, p.headers, &c)

	r := Report{Records: int64(c.records), Bytes: int64(c.bytes), Throttled: time.Duration(c.throttled) * time.Millisecond}
	if c.appended != 0 {
		r.Appended = time.UnixMilli(int64(c.appended))
	}
	if c.refused != 0 {
		r.Refused = errorFromCode(c.refused)
		r.Topic = C.GoString(&c.topic[0])
	}

	if c.event != nil {
		r.Event = p.convertEvent(c.event)
		C.rd_kafka_event_destroy(c.event)
	}
	return r
}

// Interrupt makes the current Poll return, or the next one if none is running.
func (p *Producer) Interrupt() { C.rd_kafka_queue_yield(p.queue) }
