package status

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/naming"
)

func TestStrandedConsumers_AreThoseThatRunAndReadOnlyOldTopic(t *testing.T) {
	moves := []naming.Move{{Former: "public.items", Table: "public.goods", OldTopic: "items", Topic: "goods"}}
	consumers := []api.Consumer{
		{Group: "moved", Running: true, Topics: []api.ConsumerTopic{{Topic: "items"}, {Topic: "goods"}}},
		{Group: "retired", Topics: []api.ConsumerTopic{{Topic: "items"}}},
		{Group: "other", Running: true, Topics: []api.ConsumerTopic{{Topic: "orders"}}},
	}
	if got := strandedConsumers("shop", moves, consumers); len(got) > 0 {
		t.Errorf("got %+v, want no problem", got)
	}

	consumers = append(consumers, api.Consumer{Group: "indexer", Running: true, Topics: []api.ConsumerTopic{{Topic: "items"}}})
	if got := strandedConsumers("shop", moves, consumers); len(got) != 1 || !strings.HasSuffix(got[0].What, "still read items: indexer") {
		t.Errorf("got %+v, want one problem that names only the indexer", got)
	}
}
