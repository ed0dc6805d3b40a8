package migrate

import (
	"reflect"
	"testing"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/sink"
)

func TestPlan_SplitsTopicsIntoThreeBuckets(t *testing.T) {
	s := migrated(t, grant("shop"), state.OldTopicsBucket().Put("shop", []string{
		"products 5f2XQw 12,-121", "variants  7", "unreadable id x,y", "",
		">products public.products", "> public.order lines",
		"+ public.order lines",
	}))

	got := oldTopics{
		offsets:   state.TopicOffsetsBucket().Get(s, "shop"),
		routes:    state.RoutesBucket().Get(s, "shop"),
		queryOnly: state.QueryOnlyTablesBucket().Get(s, "shop"),
	}
	want := oldTopics{
		offsets:   []sink.Topic{{Name: "products", ID: "5f2XQw", Ends: []int64{12, ^120}}, {Name: "variants", Ends: []int64{7}}},
		routes:    map[string]string{"public.products": "products", "public.order lines": ""},
		queryOnly: []string{"public.order lines"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if left := state.OldTopicsBucket().All(s); len(left) > 0 {
		t.Errorf("got %q in the old bucket, want nothing", left)
	}
}
