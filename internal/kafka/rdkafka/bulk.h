// The functions of the producer that loop over many records, or over a topic's partitions.
#ifndef KAFKASYNC_BULK_H
#define KAFKASYNC_BULK_H

#include "headers.h"
#include "topic.h"

// One record. Its bytes begin at `at` in the batch's buffer: the key, the value,
// and for each header two uint32_t, the lengths of name and value, and then these.
// It holds no pointer to Go memory; topic is a number, so that cgo need not check it.
typedef struct {
  uintptr_t topic; // ks_topic *
  uint64_t at;
  int64_t key, value; // lengths; -1: there is none
  int32_t partition;  // -1: by key
  int32_t headers;
  uint32_t cost; // added to ks_report.bytes once the record is acknowledged
} ks_record;

// The client that produces the records, and its reusable headers.
typedef struct {
  rd_kafka_t *rk;
  ks_headers *headers;
} ks_target;

typedef struct {
  int taken;               // how many records librdkafka has taken
  rd_kafka_resp_err_t err; // why it refused the next one
  int alone;               // 1: the next one has to wait for the first record of its partition (see topic.h)
} ks_produced;

// ks_produce hands records to librdkafka, in order, until one is refused or has to wait. librdkafka copies
// all bytes, so the caller may reuse its memory afterwards.
ks_produced ks_produce(ks_target to, const ks_record *records, int count, const char *bytes);

typedef struct {
  int64_t records, bytes;      // the number of acknowledged records, and the sum of their costs
  int64_t appended;            // their newest LogAppendTime, in ms; 0: none has one
  int throttled;               // the longest pause that a broker has imposed for a quota, in ms
  rd_kafka_resp_err_t refused; // the error of the first record that was not delivered, or OFFSET_OUT_OF_RANGE for one with a lower offset than an earlier one; 0: none
  char topic[256];             // the topic of that record
  rd_kafka_event_t *event;     // an event other than delivery reports, or NULL; the caller destroys it
} ks_report;

// ks_report_throttling makes ks_poll set throttled.
void ks_report_throttling(rd_kafka_conf_t *conf);

// ks_discard_on_close makes the kernel discard the unsent data of a socket that is closed. It would
// otherwise resend that data for minutes, and deliver it behind the records of the next leader.
void ks_discard_on_close(rd_kafka_conf_t *conf);

// ks_poll waits for events without a limit, or until rd_kafka_queue_yield is called,
// and takes several at once if there are more.
void ks_poll(rd_kafka_queue_t *queue, ks_headers *headers, ks_report *report);

typedef struct {
  rd_kafka_resp_err_t err;
  int32_t count; // how many partitions the topic has
} ks_partitions;

// ks_ask asks a broker for the topic's partitions, which librdkafka then knows as well.
ks_partitions ks_ask(rd_kafka_t *rk, ks_topic *topic, int timeout_ms);

#endif
