package kafka_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// allow returns an ACL that allows an operation on the resource with exactly this name.
func allow(resource kmsg.ACLResourceType, name string, operation kmsg.ACLOperation) kfake.ACL {
	return kfake.ACL{
		Resource: resource, Name: name, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: operation, Allow: true,
	}
}

// clusterWithACLs starts a fake of Kafka on which the user of withCredentials has these ACLs.
func clusterWithACLs(t *testing.T, acls ...kfake.ACL) kafka.Config {
	t.Helper()
	_, cfg := startFake(t, kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.Superuser("PLAIN", "admin", "admin"), kfake.User("PLAIN", "cdc", secret, acls...))
	return cfg
}

func TestCheck_WarnsOfGroupsThatMayNotBeDescribed(t *testing.T) {
	t.Parallel()
	grant := func(prefix string, operation kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{
			Resource: kmsg.ACLResourceTypeGroup, Name: prefix, Pattern: kmsg.ACLResourcePatternTypePrefixed,
			Operation: operation, Allow: true,
		}
	}
	cfg := clusterWithACLs(t,
		grant("read-", kmsg.ACLOperationRead),
		grant("described-", kmsg.ACLOperationDescribe),
		allow(kmsg.ACLResourceTypeCluster, "kafka-cluster", kmsg.ACLOperationAll),
	)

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

func TestCheck_FindsRefusedSessionTimeout(t *testing.T) {
	tier.Set(t, tier.Integration)
	cfg := sinkConfig(t)
	name := devtest.Topic(t)

	// This waits until the broker has a coordinator.
	if _, err := newGroups(t, cfg).Topics(t.Context(), name); err != nil {
		t.Fatal(err)
	}

	// By default, the brokers allow 30 minutes at most.
	for session, want := range map[time.Duration]bool{15 * time.Second: false, time.Hour: true} {
		group := kafka.GroupFamily{Name: name, SessionTimeout: session}
		got, found := find(kafka.Check(t.Context(), cfg, nil, group), "K12")

		namesSetting := got.Severity == kafkasync.SeverityError && strings.Contains(got.Fix, "session.timeout.ms")
		if found != want || found && !namesSetting {
			t.Errorf("a session of %s: got %+v, want an error with the setting: %t", session, got, want)
		}
	}
}

func TestCheck_FindsGroupThatMayBeDescribedButNotJoined(t *testing.T) {
	t.Parallel()
	cfg := clusterWithACLs(t,
		allow(kmsg.ACLResourceTypeGroup, "*", kmsg.ACLOperationDescribe),
		allow(kmsg.ACLResourceTypeCluster, "kafka-cluster", kmsg.ACLOperationAll),
	)
	delayer := kafka.GroupFamily{Name: "shop-delayer-1000", Prefix: "shop-delayer-", SessionTimeout: 15 * time.Second}

	got, _ := find(kafka.Check(t.Context(), withCredentials(cfg), nil, delayer), "K12")

	if got.Severity != kafkasync.SeverityError || !strings.Contains(got.Fix, "--group shop-delayer- ") {
		t.Errorf("got %+v, want an error with the ACL", got)
	}
}
