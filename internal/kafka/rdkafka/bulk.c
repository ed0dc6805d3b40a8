#include "bulk.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

// The opaque pointer of a record, which comes back with its delivery report: the lower 32 bits are its cost, the upper ones the number of its headers' form.
static void *mark(uint32_t cost, uint32_t number) { return (void *)((uintptr_t)number << 32 | cost); }
static uint32_t cost_of(const rd_kafka_message_t *m) { return (uint32_t)(uintptr_t)m->_private; }
static uint32_t number_of(const rd_kafka_message_t *m) { return (uint32_t)((uintptr_t)m->_private >> 32); }

static rd_kafka_resp_err_t produce_one(ks_target to, ks_topic *t, int32_t partition, const ks_record *r, const char *at) {
  size_t key = r->key > 0 ? r->key : 0, value = r->value > 0 ? r->value : 0;
  uint32_t number;
  rd_kafka_headers_t *headers = ks_headers_take(to.headers, at + key + value, r->headers, &number);
  rd_kafka_resp_err_t err = rd_kafka_producev(
      to.rk,
      RD_KAFKA_VTYPE_RKT, t->handle,
      RD_KAFKA_VTYPE_PARTITION, partition,
      RD_KAFKA_VTYPE_MSGFLAGS, RD_KAFKA_MSG_F_COPY,
      RD_KAFKA_VTYPE_KEY, r->key < 0 ? NULL : at, key,
      RD_KAFKA_VTYPE_VALUE, r->value < 0 ? NULL : at + key, value,
      RD_KAFKA_VTYPE_HEADERS, headers, // librdkafka owns them from now on, unless the call fails
      RD_KAFKA_VTYPE_OPAQUE, mark(r->cost, number),
      RD_KAFKA_VTYPE_END);
  if (err)
    rd_kafka_headers_destroy(headers);
  return err;
}

// produce_next produces one record, unless its partition's first record is still unacknowledged: then it sets done->alone.
static void produce_next(ks_target to, ks_topic *t, const ks_record *r, const char *at, int64_t now, ks_produced *done) {
  const char *key = r->key < 0 ? NULL : at;
  int32_t partition = r->partition >= 0 ? r->partition : ks_place(t, key, key ? (size_t)r->key : 0);
  pthread_mutex_lock(&t->lock);
  ks_partition_state *state = ks_state(t, partition < 0 ? 0 : partition);
  if (!state)
    done->err = RD_KAFKA_RESP_ERR__CRIT_SYS_RESOURCE;
  else if (state->alone)
    done->alone = 1;
  else
    // librdkafka itself chooses the partition of a record with a key, because it may know of new partitions before us.
    done->err = produce_one(to, t, r->partition < 0 && key ? RD_KAFKA_PARTITION_UA : partition, r, at);
  // If the topic has got more partitions since the last record, librdkafka may have chosen another partition than ks_place.
  // If that is a new one, this is its first record, so it did not have to wait.
  int32_t elsewhere = ks_placed(t);
  if (elsewhere >= 0 && elsewhere != partition)
    state = ks_state(t, elsewhere);
  if (state && !done->err && !done->alone) {
    ks_sent(state, now);
    done->taken++;
  }
  pthread_mutex_unlock(&t->lock);
}

ks_produced ks_produce(ks_target to, const ks_record *records, int count, const char *bytes) {
  ks_produced done = {0, 0, 0};
  int64_t now = ks_now();
  while (done.taken < count && !done.err && !done.alone) {
    const ks_record *r = &records[done.taken];
    produce_next(to, (ks_topic *)r->topic, r, bytes + r->at, now, &done);
  }
  return done;
}

static void refuse(ks_report *report, const rd_kafka_message_t *m, rd_kafka_resp_err_t err) {
  if (report->refused)
    return;
  report->refused = err;
  snprintf(report->topic, sizeof report->topic, "%s", rd_kafka_topic_name(m->rkt));
}

// acked notes the acknowledgement of successive records of a partition.
static void acked(ks_report *report, const rd_kafka_message_t *first, const rd_kafka_message_t *last) {
  if (first && !ks_acked(rd_kafka_topic_opaque(last->rkt), last->partition, first->offset, last->offset))
    refuse(report, last, RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE);
}

// count_reports adds the delivery reports of one event to report.
static void count_reports(ks_headers *headers, rd_kafka_event_t *event, ks_report *report) {
  const rd_kafka_message_t *m, *first = NULL, *last = NULL; // they and all that they point to belong to the event
  while ((m = rd_kafka_event_message_next(event))) {
    if (!m->err) {
      report->records++;
      report->bytes += cost_of(m);
      if (!last || last->rkt != m->rkt || last->partition != m->partition) {
        acked(report, first, last);
        first = m;
      }
      last = m;
      // The event returns const messages, but their headers are not read any more, so they can be detached.
      ks_headers_keep(headers, (rd_kafka_message_t *)m, number_of(m));
    } else {
      refuse(report, m, m->err);
    }
  }
  if (!last)
    return;
  acked(report, first, last);
  // One record is enough: the records of an event were one batch, and a broker gives all of them the same time.
  rd_kafka_timestamp_type_t kind;
  int64_t at = rd_kafka_message_timestamp(last, &kind);
  if (kind == RD_KAFKA_TIMESTAMP_LOG_APPEND_TIME && at > report->appended)
    report->appended = at;
}

// The report of this thread's ks_poll. librdkafka has no event for throttling, but calls back from within the poll.
static _Thread_local ks_report *polling;

static void throttled(rd_kafka_t *rk, const char *broker, int32_t id, int ms, void *opaque) {
  if (polling && ms > polling->throttled)
    polling->throttled = ms;
}

void ks_report_throttling(rd_kafka_conf_t *conf) { rd_kafka_conf_set_throttle_cb(conf, throttled); }

static int open_socket(int domain, int type, int protocol, void *opaque) {
  (void)opaque;
#ifdef SOCK_CLOEXEC
  type |= SOCK_CLOEXEC;
#endif
  int fd = socket(domain, type, protocol);
  if (fd >= 0) { // neither call can fail on a new socket
    struct linger none = {.l_onoff = 1, .l_linger = 0};
    fcntl(fd, F_SETFD, FD_CLOEXEC);
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &none, sizeof none);
  }
  return fd;
}

void ks_discard_on_close(rd_kafka_conf_t *conf) { rd_kafka_conf_set_socket_cb(conf, open_socket); }

void ks_poll(rd_kafka_queue_t *queue, ks_headers *headers, ks_report *report) {
  int timeout_ms = -1;
  memset(report, 0, sizeof *report);
  // At most 16 events: under load there may always be another one, and the caller would wait too long.
  for (int i = 0; i < 16; i++) {
    polling = report;
    rd_kafka_event_t *event = rd_kafka_queue_poll(queue, timeout_ms);
    polling = NULL;
    if (!event)
      return;
    if (rd_kafka_event_type(event) != RD_KAFKA_EVENT_DR) {
      report->event = event;
      return;
    }
    count_reports(headers, event, report);
    rd_kafka_event_destroy(event); // frees its records
    timeout_ms = 0;
  }
}

ks_partitions ks_ask(rd_kafka_t *rk, ks_topic *topic, int timeout_ms) {
  ks_partitions found = {0, 0};
  const struct rd_kafka_metadata *metadata;
  found.err = rd_kafka_metadata(rk, 0, topic->handle, &metadata, timeout_ms);
  if (found.err)
    return found;
  if (metadata->topic_cnt > 0) {
    const struct rd_kafka_metadata_topic *t = &metadata->topics[0];
    found.err = t->err;
    found.count = t->partition_cnt;
    if (!t->err)
      ks_set_count(topic, t->partition_cnt);
  }
  rd_kafka_metadata_destroy(metadata);
  return found;
}
