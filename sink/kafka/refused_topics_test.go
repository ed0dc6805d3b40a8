package kafka_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestEnsureTopicsExist_RefusalOfOneTopicLeavesSinkUsable(t *testing.T) {
	for name, tt := range map[string]struct {
		request kmsg.Key
		err     *kerr.Error
	}{
		"a partition limit": {kmsg.CreateTopics, kerr.PolicyViolation},
		"a colliding name":  {kmsg.CreateTopics, kerr.InvalidTopicException},
		"an unknown cause":  {kmsg.CreateTopics, kerr.UnknownServerError},
		"no ACL":            {kmsg.Metadata, kerr.TopicAuthorizationFailed},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, cfg := startFake(t)
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{tt.request}, Topic: "events", Err: tt.err, Count: -1})
			s := open(t, cfg, kafka.Options{})
			both := []string{"events", "products"}

			err := s.EnsureTopicsExist(t.Context(), both)
			if got := slices.Collect(maps.Keys(sink.RefusedTopics(err))); !slices.Equal(got, both[:1]) {
				t.Fatalf("got %v and the refused topics %q, want events", err, got)
			}
			if err := s.Publish(t.Context(), sinktest.Messages("products", 1, 3)); err != nil {
				t.Fatal(err)
			}

			found, err := s.FetchTopics(t.Context(), both)
			if len(found) != 1 || found[0].Ends[0] != 3 || (sink.RefusedTopics(err) != nil) != (tt.request == kmsg.Metadata) {
				t.Errorf("got %+v and %v, want the products, and a refusal only without the ACL", found, err)
			}

			records := kafka.NewRecords(cfg, "shop")
			defer records.Close()
			writers, err := scan.FindWriters(t.Context(), records, both)
			if err != nil || len(writers["products"].Found) != 1 {
				t.Errorf("got the writers %+v and %v, want that of the products", writers, err)
			}
		})
	}
}
