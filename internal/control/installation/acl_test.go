package installation_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// recordsWithACLs returns the client of a user who has some operations on the topics shop.store.*.
func recordsWithACLs(t *testing.T, create bool, operations ...kmsg.ACLOperation) *kafka.Records {
	t.Helper()
	var acls []kfake.ACL
	for _, operation := range operations {
		acls = append(acls, kfake.ACL{
			Resource: kmsg.ACLResourceTypeTopic, Name: "shop.store.", Pattern: kmsg.ACLResourcePatternTypePrefixed,
			Operation: operation, Allow: true,
		})
	}

	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(), kfake.EnableACLs(), kfake.User("PLAIN", "cdc", "secret", acls...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	records := kafka.NewRecords(kafka.Config{
		Brokers: cluster.ListenAddrs(),
		Topics:  kafka.Topics{Create: create, Replication: 1},
		Properties: map[string]string{
			"security.protocol": "sasl_plaintext", "sasl.mechanism": "PLAIN", "sasl.username": "cdc", "sasl.password": "secret",
		},
	}, "shop")
	t.Cleanup(records.Close)
	return records
}

func TestName_NeedsOnlyTheACLsOfStores(t *testing.T) {
	t.Parallel()
	records := recordsWithACLs(t, true, kmsg.ACLOperationCreate, kmsg.ACLOperationWrite, kmsg.ACLOperationRead)

	requireName(t, newState("production").newName(records))
	checkTakenBy(t, newState("staging").newName(records).Require(t.Context()), "production")
}

func TestName_MissingACLStopsNothing(t *testing.T) {
	t.Parallel()

	for name, records := range map[string]*kafka.Records{
		"no ACL":               recordsWithACLs(t, true),
		"without Read":         recordsWithACLs(t, true, kmsg.ACLOperationCreate, kmsg.ACLOperationWrite),
		"without Create":       recordsWithACLs(t, true, kmsg.ACLOperationWrite, kmsg.ACLOperationRead),
		"topics.create is off": recordsWithACLs(t, false, kmsg.ACLOperationCreate, kmsg.ACLOperationWrite, kmsg.ACLOperationRead),
	} {
		owner := newState("production").newName(records)
		if err := owner.Require(t.Context()); err != nil || len(owner.Notes()) != 1 {
			t.Errorf("%s: got %v and the notes %q, want no error and one note", name, err, owner.Notes())
		}
	}
}
