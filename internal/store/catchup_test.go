package store

import (
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestCompareWithEndOffsets_DetectsLagAndUnownedPartitions(t *testing.T) {
	for name, tt := range map[string]struct {
		goal            rdkafka.PartitionOffsets
		own             []consumer.PartitionStatus
		behind, foreign bool
	}{
		"empty":                       {goal: rdkafka.PartitionOffsets{Begin: 5, End: 5}},
		"leaderless":                  {goal: rdkafka.PartitionOffsets{Leaderless: true}, own: []consumer.PartitionStatus{{}}, foreign: true},
		"handled":                     {goal: rdkafka.PartitionOffsets{End: 5}, own: []consumer.PartitionStatus{{Done: 5}}},
		"not handled":                 {goal: rdkafka.PartitionOffsets{End: 5}, own: []consumer.PartitionStatus{{Done: 4}}, behind: true},
		"assigned to another process": {goal: rdkafka.PartitionOffsets{End: 5}, own: []consumer.PartitionStatus{{Partition: 1, Done: 9}}, foreign: true},
	} {
		if behind, foreign := compareWithEndOffsets([]rdkafka.PartitionOffsets{tt.goal}, tt.own); behind != tt.behind || foreign != tt.foreign {
			t.Errorf("%s: got behind %t and foreign %t, want %t and %t", name, behind, foreign, tt.behind, tt.foreign)
		}
	}
}
