package node

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestPipeline_WarnsOnceIfForeignPipelineWritesToItsTopic(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "products", "orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	other, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()

	for _, topic := range []string{"products", "orders"} {
		foreign := &kgo.Record{Topic: topic, Headers: []kgo.RecordHeader{{Key: "pipeline", Value: []byte("staging")}}}
		if err := other.ProduceSync(t.Context(), foreign).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}

	router, err := route.New("shop",
		[]route.Rule{{Match: "public.orders", Shared: true}, {Match: "public.*", Topic: "products"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	var logged strings.Builder
	cfg := &config.Config{
		Kafka: kafka.Config{Brokers: cluster.ListenAddrs()}, Pipelines: []config.Pipeline{{Name: "shop"}},
	}
	o := &sharedTopicCheck{
		cfg:           cfg,
		check:         ProductionDependencies(cfg).FindWriters,
		log:           slog.New(slog.NewTextHandler(&logged, nil)),
		isNewPipeline: true,
	}

	for range 2 {
		o.warnOnceIfTopicsShared(t.Context(), router, []string{"public.products", "public.orders"})
	}
	got := logged.String()
	if strings.Count(got, "level=WARN") != 1 || !strings.Contains(got, "pipeline staging") ||
		!strings.Contains(got, "1 topic: products") {
		t.Errorf("got the log %q, want one warning of the topic that is not declared as shared", got)
	}
}
