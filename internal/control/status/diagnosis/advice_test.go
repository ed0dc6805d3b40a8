package diagnosis

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestFix_FitsTheBroker(t *testing.T) {
	for embedded, want := range map[bool]string{false: "correct kafka.brokers", true: "the embedded broker"} {
		got := (&Facts{Embedded: embedded}).fixForConfigFile(&condition.Text{
			Reason: faultkind.KafkaUnreachable, Fix: "start Kafka, or correct Config.Brokers",
		})
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFix_GrantsGroupsOfAllGenerations(t *testing.T) {
	group := record.ConsumerGroupName("sync", "s", "1")
	got := (&Facts{Cluster: "sync"}).fixForConfigFile(&condition.Text{Fix: "acls --group " + group + " --operation Read"})

	want := "acls --group sync-store- --resource-pattern-type prefixed --operation Read"
	if !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
