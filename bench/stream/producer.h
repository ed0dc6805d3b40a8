// A minimal produce loop over librdkafka: the baseline that kafkasync is compared with.
#ifndef KAFKASYNC_BENCH_PRODUCER_H
#define KAFKASYNC_BENCH_PRODUCER_H

#include "librdkafka.h"

typedef struct {
  rd_kafka_t *client;
  rd_kafka_topic_t *topic;
  rd_kafka_queue_t *reports;
  rd_kafka_resp_err_t queue_full; // librdkafka's number for that
  rd_kafka_resp_err_t failure;    // the first error; 0: none
  int64_t sent, acked;            // numbers of records
} producer;

// A header that every record has. The value of the header seq is NULL, because it differs from
// record to record.
enum { MAX_HEADERS = 8 };
typedef struct {
  const char *name, *value;
} header;

// producer_write writes count records with the key n and the value {"id":n}, from n = first on. It
// does not wait for the acknowledgements; producer_flush does.
void producer_write(producer *p, const header *headers, int64_t first, int count, int64_t seq);
void producer_flush(producer *p);

#endif
