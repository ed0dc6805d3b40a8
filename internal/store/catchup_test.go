package store

import (
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
)

func TestWhichPartitionsAWaitStillNeeds(t *testing.T) {
	for name, tt := range map[string]struct {
		goal            consumer.PartitionLag
		own             []consumer.PartitionStatus
		behind, foreign bool
	}{
		"empty":                       {goal: consumer.PartitionLag{Begin: 5, End: 5, Done: -1}},
		"committed":                   {goal: consumer.PartitionLag{End: 5, Done: 5}},
		"handled, not yet committed":  {goal: consumer.PartitionLag{End: 5, Done: 3}, own: []consumer.PartitionStatus{{Done: 5}}},
		"not handled":                 {goal: consumer.PartitionLag{End: 5, Done: 3}, own: []consumer.PartitionStatus{{Done: 4}}, behind: true},
		"assigned to another process": {goal: consumer.PartitionLag{End: 5, Done: 3}, own: []consumer.PartitionStatus{{Partition: 1, Done: 9}}, foreign: true},
	} {
		if behind, foreign := pending([]consumer.PartitionLag{tt.goal}, tt.own); behind != tt.behind || foreign != tt.foreign {
			t.Errorf("%s: got behind %t and foreign %t, want %t and %t", name, behind, foreign, tt.behind, tt.foreign)
		}
	}
}
