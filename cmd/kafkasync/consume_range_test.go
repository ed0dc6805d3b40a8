package main_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestConsume_SelectsByKeyAndTimeAndEnds(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, "products"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	broker := cluster.ListenAddrs()[0]

	client, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	// Partition 2 stays empty.
	for i, key := range []string{"1", "2", "1", "2"} {
		record := &kgo.Record{Topic: "products", Partition: int32(i % 2), Key: []byte(key), Value: []byte{'a' + byte(i)}}
		record.Timestamp = time.Now().Add(time.Duration(i-4) * time.Hour)
		if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}

	for flags, want := range map[string]string{
		"--until now":                        "abcd",
		"--key 2 --until now":                "bd",
		"--key 2 --from-beginning --limit 1": "b",
		"--since 150m --until now":           "cd",
		"--since 210m --until 90m":           "bc",
		"--since 1m --until now":             "",
	} {
		got := runCommand(t.Context(), append(strings.Fields("consume products "+flags), "--json", "--brokers", broker)...)

		var values strings.Builder
		for _, value := range []string{"a", "b", "c", "d"} {
			values.WriteString(strings.Repeat(value, strings.Count(got.stdout, `"value":"`+value+`"`)))
		}
		if got.exit != 0 || values.String() != want {
			t.Errorf("%s: got %+v, want the values %q", flags, got, want)
		}
	}

	for _, flags := range []string{
		"--since yesterday", "--until 2999-01-01T00:00:00Z", "--since 1h --until 2h", "--since 1h --from-beginning", "--key 1 --group g",
	} {
		if got := runCommand(t.Context(), append(strings.Fields("consume products "+flags), "--brokers", broker)...); got.exit != 2 {
			t.Errorf("%s: got %+v, want a usage error", flags, got)
		}
	}
}
