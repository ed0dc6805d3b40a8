package consumer

import (
	"strings"
	"testing"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
)

func TestForStore_AdvisesInTermsOfTheConfigFile(t *testing.T) {
	library := Config{Name: "sync-store-s-1", Brokers: []string{"k:9092"}}

	for code, want := range map[ck.ErrorCode][2]string{
		ck.ErrGroupAuthorizationFailed: {"--group sync-store-s-1 --operation Read", "--group sync-store- --resource-pattern-type prefixed"},
		ck.ErrInvalidSessionTimeout:    {"Config.Kafka", "kafka.config"},
		ck.ErrUnknownTopicOrPart:       {"Config.Topics", "the table's rule"},
		ck.ErrAllBrokersDown:           {"Config.Brokers", "kafka.brokers"},
	} {
		for i, cfg := range []Config{library, library.ForStore("sync-store-")} {
			_, got := kafkasync.FaultOf(cfg.explainKafkaError(ck.NewError(code, "", false)))
			if !strings.Contains(got.Fix, want[i]) {
				t.Errorf("%v: got %q, want %q in it", code, got.Fix, want[i])
			}
		}
	}
}
