// A topic of a producer, and for each partition when a record was last acknowledged, and with which offset.
//
// A broker that has no state of a producer accepts its first batch with any sequence
// number (KAFKA-15591). While it becomes a partition's leader, it may refuse the
// first of several requests in flight and accept the second. When the second succeeds,
// librdkafka reports the records of the first as delivered too, although they are lost.
// So the first record of a partition is sent alone: the others wait until it is
// acknowledged. The same holds for the first record after a pause in which a broker may
// have forgotten the producer (producer.id.expiration.ms, by default a day).
#ifndef KAFKASYNC_TOPIC_H
#define KAFKASYNC_TOPIC_H

#include <pthread.h>

#include "librdkafka.h"

// How long after an acknowledgement a broker is sure to remember the producer.
enum { KS_REMEMBERED_MS = 60 * 1000 };

typedef struct {
  int64_t acked; // when a record was last acknowledged, by ks_now; 0: never
  int alone;     // 1: a first record is in flight, and the others have to wait for it
  int64_t end;   // the offset after the last acknowledged record; its complement once a later one got a lower offset, because the log was cut back
} ks_partition_state;

typedef struct {
  rd_kafka_topic_t *handle;
  int32_t count; // how many partitions librdkafka knew when last asked; only the producing thread writes it, under the lock
  uint32_t turn; // counts the records without a key, which take turns among the partitions; only for the producing thread
  pthread_mutex_t lock; // guards the fields below
  int32_t known;        // the length of states
  ks_partition_state *states;
} ks_topic;

// ks_topic_new returns NULL if name cannot be a topic's name. It must be called only once for each name.
ks_topic *ks_topic_new(rd_kafka_t *rk, const char *name);
void ks_topic_destroy(ks_topic *t);

// ks_set_count sets count. It takes the lock.
void ks_set_count(ks_topic *t, int32_t count);

// ks_now returns a monotonic time in milliseconds, which is never 0.
int64_t ks_now(void);

// ks_place chooses the partition of a key as every Kafka client does, and any partition if key is NULL; -1: the partitions are not known yet.
int32_t ks_place(ks_topic *t, const void *key, size_t length);

// ks_placed returns the partition that librdkafka has last chosen on this thread since the last call; -1: it has chosen none.
int32_t ks_placed(ks_topic *t);

// ks_state returns the state of a partition, and adds those of new partitions; NULL: no memory. The caller holds the lock.
ks_partition_state *ks_state(ks_topic *t, int32_t partition);
// ks_sent notes that librdkafka has taken a record. The caller holds the lock.
void ks_sent(ks_partition_state *s, int64_t now);

// ks_acked notes that records were acknowledged, the first and the last one with these offsets; below 0: not known. It returns 0 if the
// offsets are lower than earlier ones. It takes the lock itself, as do those below.
int ks_acked(ks_topic *t, int32_t partition, int64_t first, int64_t last);

// ks_end returns the end of a partition, 0 if no record was acknowledged, and INT64_MIN behind the last partition in use. ks_recall sets it, and returns 0 if there is no memory.
int64_t ks_end(ks_topic *t, int32_t partition);
int ks_recall(ks_topic *t, int32_t partition, int64_t end);

// ks_advance is ks_acked for a record of another producer. It leaves the first-record rule armed, because the broker may not know this producer.
rd_kafka_resp_err_t ks_advance(ks_topic *t, int32_t partition, int64_t offset);

// ks_drained notes that no record is in flight, so that none has to wait any more.
void ks_drained(ks_topic *t);

#endif
