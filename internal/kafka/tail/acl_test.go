package tail_test

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestRun_NeedsNoGroupACLWithoutGroup(t *testing.T) {
	read := kfake.ACL{
		Resource: kmsg.ACLResourceTypeTopic, Name: "products", Pattern: kmsg.ACLResourcePatternTypeLiteral,
		Operation: kmsg.ACLOperationRead, Allow: true,
	}
	cluster, err := kfake.NewCluster(
		kfake.NumBrokers(1), kfake.EnableSASL(), kfake.EnableACLs(), kfake.SeedTopics(1, "products"),
		kfake.Superuser("PLAIN", "admin", "secret"), kfake.User("PLAIN", "reader", "secret", read))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	as := func(user string) map[string]string {
		return map[string]string{
			"security.protocol": "sasl_plaintext",
			"sasl.mechanism":    "PLAIN",
			"sasl.username":     user,
			"sasl.password":     "secret",
		}
	}
	s, err := kafka.Open(t.Context(), kafka.Config{
		Brokers: cluster.ListenAddrs(), Properties: as("admin"), Topics: kafka.Topics{Partitions: 1, Replication: 1},
	}, kafka.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Publish(t.Context(), sinktest.Messages("products", 1, 3)), s.Close()); err != nil {
		t.Fatal(err)
	}

	opts := tail.Options{
		Brokers:       cluster.ListenAddrs(),
		Properties:    as("reader"),
		Topic:         "products",
		FromBeginning: true,
		Limit:         3,
	}
	if got := readSeqs(t, opts); len(got) != 3 {
		t.Errorf("got the messages %v, want 3", got)
	}
}
