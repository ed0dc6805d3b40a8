package kafka_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func findingSmall(err error, topics ...string) kafka.Options {
	return kafka.Options{FindSmall: func(context.Context, []string) ([]string, error) { return topics, err }}
}

func TestCreateTopic_GivesSmallTopicFewPartitions(t *testing.T) {
	tests := []struct {
		name       string
		configured int
		err        error
		want       map[string]int
	}{
		{"by default", 0, nil, map[string]int{"small": 3, "large": 12, "existing": 5}},
		{"not if the config file sets them", 7, nil, map[string]int{"small": 7, "large": 7, "existing": 5}},
		{"not in doubt", 0, errors.New("the database is down"), map[string]int{"small": 12, "large": 12, "existing": 5}},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			cluster, cfg := startFake(t, kfake.SeedTopics(5, "existing"))
			cfg.Topics.Partitions = tt.configured

			s := open(t, cfg, findingSmall(tt.err, "small", "existing"))
			if err := s.EnsureTopicsExist(t.Context(), []string{"small", "large", "existing"}); err != nil {
				t.Fatal(err)
			}

			for topic, want := range tt.want {
				if got := len(cluster.PartitionInfos(topic)); got != want {
					t.Errorf("%s: got %d partitions, want %d", topic, got, want)
				}
			}
		})
	}
}

func TestMissingTopic_FixCreatesSmallTopicWithFewPartitions(t *testing.T) {
	_, cfg := startFake(t)
	cfg.Topics = kafka.Topics{}

	err := open(t, cfg, findingSmall(nil, "small")).EnsureTopicsExist(t.Context(), []string{"small"})

	if fault := sink.RefusedTopics(err)["small"]; fault == nil || !strings.Contains(fault.Fix, "--partitions 3 ") {
		t.Errorf("got %v, want a command with three partitions", err)
	}
}
