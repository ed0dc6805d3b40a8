package reporting

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestStoreAdvice_FitsTheBroker(t *testing.T) {
	for embedded, want := range map[bool]string{false: "correct kafka.brokers", true: "the embedded broker"} {
		s := &Reporter{stores: registry.New(&config.Config{Embedded: embedded}, nil, nil)}
		if got := s.withAdviceForConfigFile(kafkasync.Fault{Fix: "start Kafka, or correct Config.Brokers"}); !strings.Contains(got.Error(), want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStoreAdvice_GrantsGroupsOfAllGenerations(t *testing.T) {
	s := &Reporter{stores: registry.New(&config.Config{Name: "sync"}, nil, nil)}
	got := s.withAdviceForOwnError(&kafkasync.Fault{Fix: "acls --group " + record.ConsumerGroupName("sync", "s", "1") + " --operation Read"})
	if want := "acls --group sync-store- --resource-pattern-type prefixed --operation Read"; !strings.Contains(got.Error(), want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
