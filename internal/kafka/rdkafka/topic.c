#include "topic.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

// The last result of partition_by_key on this thread. librdkafka also calls that function on
// threads of its own, for records whose topic it did not know when they were produced.
static _Thread_local struct {
  int32_t partition, count;
} placed;

static int32_t partition_by_key(const rd_kafka_topic_t *topic, const void *key, size_t length, int32_t count, void *t, void *mark) {
  placed.count = count;
  placed.partition = rd_kafka_msg_partitioner_murmur2_random(topic, key, length, count, t, mark);
  return placed.partition;
}

ks_topic *ks_topic_new(rd_kafka_t *rk, const char *name) {
  ks_topic *t = calloc(1, sizeof *t);
  if (!t)
    return NULL;
  rd_kafka_topic_conf_t *conf = rd_kafka_default_topic_conf_dup(rk);
  rd_kafka_topic_conf_set_opaque(conf, t);
  rd_kafka_topic_conf_set_partitioner_cb(conf, partition_by_key);
  t->handle = rd_kafka_topic_new(rk, name, conf);
  if (!t->handle) {
    rd_kafka_topic_conf_destroy(conf); // after a success the topic owns it
    free(t);
    return NULL;
  }
  pthread_mutex_init(&t->lock, NULL);
  return t;
}

void ks_topic_destroy(ks_topic *t) {
  rd_kafka_topic_destroy(t->handle);
  pthread_mutex_destroy(&t->lock);
  free(t->states);
  free(t);
}

void ks_set_count(ks_topic *t, int32_t count) {
  pthread_mutex_lock(&t->lock);
  t->count = count;
  pthread_mutex_unlock(&t->lock);
}

int64_t ks_now(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000 + 1;
}

int32_t ks_place(ks_topic *t, const void *key, size_t length) {
  if (t->count == 0)
    return -1;
  if (!key)
    return (int32_t)(t->turn++ % (uint32_t)t->count);
  return rd_kafka_msg_partitioner_murmur2_random(t->handle, key, length, t->count, NULL, NULL);
}

int32_t ks_placed(ks_topic *t) {
  if (placed.count == 0)
    return -1;
  t->count = placed.count;
  placed.count = 0;
  return placed.partition;
}

ks_partition_state *ks_state(ks_topic *t, int32_t partition) {
  if (partition >= t->known) {
    int32_t known = partition + 1 > t->count ? partition + 1 : t->count;
    ks_partition_state *states = realloc(t->states, (size_t)known * sizeof *states);
    if (!states)
      return NULL;
    memset(states + t->known, 0, (size_t)(known - t->known) * sizeof *states);
    t->states = states;
    t->known = known;
  }
  return &t->states[partition];
}

void ks_sent(ks_partition_state *s, int64_t now) {
  if (s->acked == 0 || now - s->acked > KS_REMEMBERED_MS)
    s->alone = 1;
}

// advance checks acknowledged offsets against the partition's end, and moves it. The caller holds the lock.
static int advance(ks_partition_state *s, int64_t first, int64_t last) {
  int grown = s->end >= 0 && (first < 0 || first >= s->end) && (last < 0 || last >= s->end);
  if (!grown && s->end >= 0)
    s->end = ~s->end;
  else if (grown && last >= 0)
    s->end = last + 1;
  return grown;
}

int ks_acked(ks_topic *t, int32_t partition, int64_t first, int64_t last) {
  int grown = 1;
  pthread_mutex_lock(&t->lock);
  if (partition >= 0 && partition < t->known) {
    ks_partition_state *s = &t->states[partition];
    s->acked = ks_now();
    s->alone = 0;
    grown = advance(s, first, last);
  }
  pthread_mutex_unlock(&t->lock);
  return grown;
}

rd_kafka_resp_err_t ks_advance(ks_topic *t, int32_t partition, int64_t offset) {
  rd_kafka_resp_err_t err = RD_KAFKA_RESP_ERR__CRIT_SYS_RESOURCE;
  pthread_mutex_lock(&t->lock);
  ks_partition_state *s = ks_state(t, partition);
  if (s)
    err = advance(s, offset, offset) ? 0 : RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE;
  pthread_mutex_unlock(&t->lock);
  return err;
}

int64_t ks_end(ks_topic *t, int32_t partition) {
  pthread_mutex_lock(&t->lock);
  int64_t end = partition < t->known ? t->states[partition].end : INT64_MIN;
  pthread_mutex_unlock(&t->lock);
  return end;
}

int ks_recall(ks_topic *t, int32_t partition, int64_t end) {
  pthread_mutex_lock(&t->lock);
  ks_partition_state *s = ks_state(t, partition);
  if (s)
    s->end = end;
  pthread_mutex_unlock(&t->lock);
  return s != NULL;
}

void ks_drained(ks_topic *t) {
  pthread_mutex_lock(&t->lock);
  for (int32_t i = 0; i < t->known; i++)
    t->states[i].alone = 0;
  pthread_mutex_unlock(&t->lock);
}
