package kafka_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestCheck_WarnsOfGroupsThatMayNotBeDescribed(t *testing.T) {
	t.Parallel()
	grant := func(prefix string, operation kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{Resource: kmsg.ACLResourceTypeGroup, Name: prefix, Pattern: kmsg.ACLResourcePatternTypePrefixed, Operation: operation, Allow: true}
	}
	_, cfg := fake(t, kfake.EnableSASL(), kfake.EnableACLs(), kfake.Superuser("PLAIN", "admin", "admin"), kfake.User("PLAIN", "cdc", secret,
		grant("read-", kmsg.ACLOperationRead), grant("described-", kmsg.ACLOperationDescribe), kfake.ACL{
			Resource: kmsg.ACLResourceTypeCluster, Name: "kafka-cluster", Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: kmsg.ACLOperationAll, Allow: true,
		}))
	var groups []kafka.GroupFamily
	for _, prefix := range []string{"read-", "described-", "hidden-"} {
		groups = append(groups, kafka.GroupFamily{Name: prefix + "1", Prefix: prefix})
	}
	var got []string
	for _, f := range kafka.Check(t.Context(), withCredentials(cfg), nil, groups...) {
		if _, rights, _ := strings.Cut(f.Fix, "--group "); f.ID == "K11" && f.Severity == kafkasync.SeverityWarning {
			got = append(got, rights)
		}
	}
	const rest = " --resource-pattern-type prefixed --operation Read"
	if want := []string{"hidden-" + rest}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
