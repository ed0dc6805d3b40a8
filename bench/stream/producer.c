#include "producer.h"

#include <inttypes.h>
#include <stdio.h>

static void fail(producer *p, rd_kafka_resp_err_t err) {
  if (!p->failure)
    p->failure = err;
}

// collect counts the available delivery reports. It waits only for the first one.
static void collect(producer *p, int timeout_ms) {
  rd_kafka_event_t *event;
  while ((event = rd_kafka_queue_poll(p->reports, timeout_ms))) {
    timeout_ms = 0;
    if (rd_kafka_event_type(event) == RD_KAFKA_EVENT_DR) {
      const rd_kafka_message_t *m; // belongs to the event
      while ((m = rd_kafka_event_message_next(event))) {
        fail(p, m->err);
        p->acked++;
      }
    } else {
      fail(p, rd_kafka_event_error(event));
    }
    rd_kafka_event_destroy(event); // frees its records
  }
}

static void write_one(producer *p, const char *key, size_t key_len, const char *value, size_t len, rd_kafka_headers_t *headers) {
  while (!p->failure) {
    rd_kafka_resp_err_t err = rd_kafka_producev(
        p->client,
        RD_KAFKA_VTYPE_RKT, p->topic,
        RD_KAFKA_VTYPE_PARTITION, RD_KAFKA_PARTITION_UA,
        RD_KAFKA_VTYPE_MSGFLAGS, RD_KAFKA_MSG_F_COPY,
        RD_KAFKA_VTYPE_KEY, key, key_len,
        RD_KAFKA_VTYPE_VALUE, value, len,
        RD_KAFKA_VTYPE_HEADERS, headers, // librdkafka owns them after a success
        RD_KAFKA_VTYPE_END);
    if (!err) {
      p->sent++;
      return;
    }
    if (err != p->queue_full)
      fail(p, err);
    collect(p, 10); // waits for a report, which makes room in the queue
  }
  rd_kafka_headers_destroy(headers);
}

void producer_write(producer *p, const header *headers, int64_t first, int count, int64_t seq) {
  char key[24], value[48], number[24];
  for (int64_t id = first; id < first + count && !p->failure; id++) {
    snprintf(number, sizeof number, "%" PRId64, seq++);
    rd_kafka_headers_t *list = rd_kafka_headers_new(MAX_HEADERS);
    for (const header *h = headers; h < headers + MAX_HEADERS && h->name; h++)
      (void)rd_kafka_header_add(list, h->name, -1, h->value ? h->value : number, -1); // fails only on read-only headers
    size_t key_len = (size_t)snprintf(key, sizeof key, "%" PRId64, id);
    size_t len = (size_t)snprintf(value, sizeof value, "{\"id\":%" PRId64 "}", id);
    write_one(p, key, key_len, value, len, list);
  }
  collect(p, 0);
}

void producer_flush(producer *p) {
  while (p->acked < p->sent && !p->failure)
    collect(p, 100);
}
