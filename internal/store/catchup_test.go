package store

import (
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestCompareWithEndOffsets_DetectsLagAndUnownedPartitions(t *testing.T) {
	type offsets = rdkafka.PartitionOffsets
	type owned = []consumer.PartitionStatus

	for name, tt := range map[string]struct {
		goal            offsets
		own             owned
		behind, foreign bool
	}{
		"empty":                       {goal: offsets{Begin: 5, End: 5}},
		"leaderless":                  {goal: offsets{Leaderless: true}, own: owned{{}}, foreign: true},
		"handled":                     {goal: offsets{End: 5}, own: owned{{Done: 5}}},
		"not handled":                 {goal: offsets{End: 5}, own: owned{{Done: 4}}, behind: true},
		"assigned to another process": {goal: offsets{End: 5}, own: owned{{Partition: 1, Done: 9}}, foreign: true},
	} {
		behind, foreign := compareWithEndOffsets([]rdkafka.PartitionOffsets{tt.goal}, tt.own)
		if behind != tt.behind || foreign != tt.foreign {
			t.Errorf("%s: got behind %t and foreign %t, want %t and %t", name, behind, foreign, tt.behind, tt.foreign)
		}
	}
}
