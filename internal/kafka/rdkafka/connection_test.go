package rdkafka_test

import (
	"strings"
	"testing"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestFault_SuggestsIAMPolicyChangeOnlyIfAccessIsDenied(t *testing.T) {
	client := rdkafka.ClientSettings{Brokers: []string{"msk:9098"}, Properties: rdkafka.IAMProperties()}
	for reason, want := range map[string]string{
		"Access denied":          "kafka-cluster:Connect",
		"[1]: Too many connects": "reconnect.backoff.ms",
		"Cannot change principals during re-authentication from IAM.a: IAM.b": "role_session_name",
	} {
		err := ck.NewError(ck.ErrAuthentication, "SASL authentication error: "+reason, false)
		fault := client.ExplainConnectionError(err)
		if !strings.Contains(fault.Fix, want) {
			t.Errorf("%s: got the fix %q, want %q", reason, fault.Fix, want)
		}
	}
}
