// Takes many records from the queue of one partition in one call.
#ifndef KAFKASYNC_CONSUME_H
#define KAFKASYNC_CONSUME_H

#include "librdkafka.h"

// One record. Its bytes begin at `at` in the caller's buffer and are laid out as
// those of ks_record: the key, the value, and for each header two uint32_t, the
// lengths of name and value, and then these.
typedef struct {
  int64_t offset;
  int64_t timestamp; // milliseconds since 1970; -1: there is none
  uint64_t at;
  int64_t key, value; // lengths; -1: there is none
  int32_t headers;
  int32_t appended; // 1: the timestamp is the broker's (LogAppendTime)
} ks_taken;

// How many records ks_take gets from librdkafka in one call.
enum { KS_AT_ONCE = 256 };

// The queue of a partition, and the records that were taken from it and not copied yet.
typedef struct {
  rd_kafka_queue_t *queue;
  int next, count;
  rd_kafka_message_t *messages[KS_AT_ONCE];
} ks_partition;

typedef struct {
  int records;
  uint64_t bytes;          // how much of the buffer is used
  uint64_t need;           // how many bytes the next record needs, if the rest of the buffer is too small for it; else 0
  int64_t end;             // the last end of the partition that was reached; -1: none was
  rd_kafka_resp_err_t err; // an error that was queued in the place of a record; records is 0 then
} ks_take_result;

// ks_open empties and returns the queue of a partition, and stops librdkafka from forwarding it to
// the queue of all partitions. It must be called before the partition is assigned.
ks_partition *ks_open(rd_kafka_t *rk, const char *topic, int32_t partition);

// ks_signal makes librdkafka write a byte to fd when a queue is no longer empty.
void ks_signal(rd_kafka_queue_t *queue, int fd);
void ks_close(ks_partition *p);

// ks_take copies records that have arrived, in order: at most `most`, and as many as fit. It does not wait.
// It continues after done, the result of an earlier call with the same or smaller buffers.
ks_take_result ks_take(ks_partition *p, ks_take_result done, ks_taken *records, int most, char *bytes, uint64_t capacity);

#endif
