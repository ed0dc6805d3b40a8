package main

/*
#include <stdlib.h>
#ifdef __GLIBC__
#include <malloc.h>

// By default glibc has an arena for each thread, up to eight for each processor. Memory that
// librdkafka frees in one arena cannot be reused for a record that is allocated in another, which
// costs 30 MB under high throughput.
// jemalloc, mimalloc and larger glibc caches were 17 to 46% slower, and malloc_trim saved nothing.
// Threads create arenas, so the limit is set before Go starts its threads.
__attribute__((constructor)) static void share_arenas(void) {
  if (!getenv("MALLOC_ARENA_MAX"))
    (void)mallopt(M_ARENA_MAX, 2);
}
#endif
*/
import "C"
