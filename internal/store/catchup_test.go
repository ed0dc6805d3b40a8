package store

import (
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestPendingPartitions_ReportsLaggingAndForeignPartitions(t *testing.T) {
	for name, tt := range map[string]struct {
		goal            rdkafka.Standing
		own             []consumer.PartitionStatus
		behind, foreign bool
	}{
		"empty":                       {goal: rdkafka.Standing{Begin: 5, End: 5}},
		"leaderless":                  {goal: rdkafka.Standing{Leaderless: true}, own: []consumer.PartitionStatus{{}}, foreign: true},
		"handled":                     {goal: rdkafka.Standing{End: 5}, own: []consumer.PartitionStatus{{Done: 5}}},
		"not handled":                 {goal: rdkafka.Standing{End: 5}, own: []consumer.PartitionStatus{{Done: 4}}, behind: true},
		"assigned to another process": {goal: rdkafka.Standing{End: 5}, own: []consumer.PartitionStatus{{Partition: 1, Done: 9}}, foreign: true},
	} {
		if behind, foreign := pendingPartitions([]rdkafka.Standing{tt.goal}, tt.own); behind != tt.behind || foreign != tt.foreign {
			t.Errorf("%s: got behind %t and foreign %t, want %t and %t", name, behind, foreign, tt.behind, tt.foreign)
		}
	}
}
