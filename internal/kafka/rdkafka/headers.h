// The headers of records for Kafka, and their reuse.
//
// Each header is an allocation that is made on the producing thread and freed on the polling one, which allocators are
// worst at: it took a third of a record's CPU time. Records of one transaction, table and operation differ only in their last
// header. So the header list of an acknowledged record is kept, and a later record gets it with a new last header.
//
// The form of a list is everything but the value of its last header. All lists that are kept have the same form.
#ifndef KAFKASYNC_HEADERS_H
#define KAFKASYNC_HEADERS_H

#include <pthread.h>

#include "librdkafka.h"

// How many lists a stack holds, each of some hundred bytes: as many as a batch of the source has changes.
enum { KS_HEADERS_KEPT = 8192 };

typedef struct {
  rd_kafka_headers_t *each[KS_HEADERS_KEPT];
  int count;
} ks_headers_stack;

typedef struct {
  // Only the producing thread uses these.
  char *form;              // all headers but the last one, laid out as in bulk.h, then the name of the last one as a string
  size_t size, name;       // the size of form, and where in it that name begins
  ks_headers_stack *ready; // lists to be used next

  pthread_mutex_t lock;
  // Both threads use these, under the lock. Only the producing thread changes the first two, and which stack is back.
  uint32_t number;        // identifies the form; never 0 once there is one
  size_t count;           // how many headers a list of the form has, the last one included
  ks_headers_stack *back; // gets the lists of acknowledged records

  ks_headers_stack stacks[2];
} ks_headers;

// ks_headers_new returns NULL if there is no memory.
ks_headers *ks_headers_new(void);
void ks_headers_destroy(ks_headers *h);

// ks_headers_take returns a list with the count headers that are laid out from at on, and a number for ks_headers_keep. The caller owns
// the list until a message does. Only the producing thread may call it.
rd_kafka_headers_t *ks_headers_take(ks_headers *h, const char *at, int32_t count, uint32_t *number);

// ks_headers_keep takes the headers of an acknowledged message for reuse, if they have the current form.
void ks_headers_keep(ks_headers *h, rd_kafka_message_t *m, uint32_t number);

#endif
