package installation

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
)

// Kafka reads topics, and appends to the owner topic. It is implemented by *kafka.Records.
type Kafka interface {
	scan.Reader
	Append(ctx context.Context, topic string, key, value []byte) error
}

// OwnerTopic returns the topic that holds the owner of a name. The ACLs for stores cover it.
func OwnerTopic(name string) string { return name + ".store.owner" }

// Owner is a record of the owner topic. Its JSON is stored.
type Owner struct {
	Installation string    `json:"installation"`
	Host         string    `json:"host"` // of the node that wrote the record
	Since        time.Time `json:"since"`
	// Offset is the topic's end as the writer saw it. A record counts only at that offset, which
	// makes an append a compare-and-swap: of two installations that start together, one wins.
	Offset int64 `json:"offset"`
}

// String describes the owner for an operator.
func (o Owner) String() string {
	return fmt.Sprintf("installation %s, on host %s since %s", o.Installation, o.Host, o.Since.UTC().Format("2006-01-02 15:04 MST"))
}

// ownerTopic is what an owner topic held when it was last read.
type ownerTopic struct {
	name      string
	partition group.Partition
	owners    []Owner // the records that count, oldest first
}

// current returns the owner, which is zero if the name is vacant.
func (t *ownerTopic) current() Owner {
	if len(t.owners) == 0 {
		return Owner{}
	}
	return t.owners[len(t.owners)-1]
}

// refresh reads the topic, if it has changed.
func (t *ownerTopic) refresh(ctx context.Context, reader scan.Reader) error {
	partitions, err := reader.Partitions(ctx, t.name)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(partitions, func(p group.Partition) bool { return p.Leaderless }) {
		return fmt.Errorf("a partition of topic %s has no leader", t.name)
	}

	// An operator may have created several partitions. The records have one key, so one is in use.
	var used group.Partition
	if len(partitions) > 0 {
		used = slices.MaxFunc(partitions, func(a, b group.Partition) int { return cmp.Compare(a.End, b.End) })
	}
	if used == t.partition {
		return nil
	}

	var owners []Owner
	all := []scan.Range{{PartitionKey: used.Key(), From: used.Begin, To: used.End}}
	err = reader.Read(ctx, all, func(_ int, r *group.Record) bool {
		var o Owner
		if json.Unmarshal(r.Value, &o) == nil && o.Offset == r.Offset {
			owners = append(owners, o)
		}
		return true
	})
	if err != nil {
		return err
	}

	t.partition = used
	t.owners = owners
	return nil
}

// propose appends a record, which counts unless the topic has changed since the last refresh.
func (t *ownerTopic) propose(ctx context.Context, kafka Kafka, installation, host string) error {
	value, err := json.Marshal(Owner{Installation: installation, Host: host, Since: time.Now().UTC(), Offset: t.partition.End})
	if err != nil {
		return fmt.Errorf("encoding the owner of topic %s: %w", t.name, err)
	}
	return kafka.Append(ctx, t.name, []byte("owner"), value)
}
