package rdkafka

/*
#include "consume.h"

int rd_kafka_version(void);
rd_kafka_resp_err_t rd_kafka_unsubscribe(rd_kafka_t *rk);

// Not in librdkafka's header. rd_kafka_resume_partitions calls it with the flag of pauses by the
// application, 0x10. The declaration is weak, because only the static library exports it.
__attribute__((weak)) rd_kafka_resp_err_t rd_kafka_toppars_pause_resume(rd_kafka_t *rk, unsigned char pause, int async, int flag,
                                                                        rd_kafka_topic_partition_list_t *partitions);

static void ks_resume(rd_kafka_t *rk, rd_kafka_topic_partition_list_t *partitions) {
  const int paused_by_library = 0x20;
  if (rd_kafka_toppars_pause_resume && rd_kafka_version() >> 24 == 2)
    rd_kafka_toppars_pause_resume(rk, 0, 0, paused_by_library, partitions);
}
*/
import "C"

// ResumeFetching fetches the partitions again while a Revoked event is still unanswered. It does
// nothing to a partition that is not paused.
//
// librdkafka pauses the whole assignment from a rebalance event until its answer, even with a
// cooperative assignor (rd_kafka_rebalance_op_incr), and has no public function that undoes this.
// With a librdkafka other than a static 2.x, the partitions stay paused until the answer.
func (c *Consumer) ResumeFetching(positions []Position) {
	list := toPartitionList(positions)
	defer C.rd_kafka_topic_partition_list_destroy(list)
	C.ks_resume(c.handle, list)
}

// Rejoin leaves the group and joins it again, which makes it rebalance. A new client would not do
// that for a static member: the coordinator gives it the old assignment (KAFKA-12759).
func (c *Consumer) Rejoin(topics []string) error {
	if err := errorFromCode(C.rd_kafka_unsubscribe(c.handle)); err != nil {
		return err
	}
	return c.Subscribe(topics)
}
