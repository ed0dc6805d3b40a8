package kafka

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
)

// groupLookupTimeout limits RefuseUnknownGroup, for which an operator waits.
const groupLookupTimeout = 5 * time.Second

// RefuseUnknownGroup returns a fault if Kafka says that a consumer group does not exist, as with a
// misspelt name. It returns nil if Kafka does not answer, or does not let this client ask.
func RefuseUnknownGroup(ctx context.Context, cfg Config, name string) *kafkasync.Fault {
	ctx, cancel := context.WithTimeout(ctx, groupLookupTimeout)
	defer cancel()
	g := NewGroups(cfg)
	defer g.Close()

	// The list alone would not do, because it omits the groups that this client may not describe.
	topics, err := g.Topics(ctx, name)
	if err != nil || len(topics) > 0 {
		return nil
	}

	listed, err := g.groups.List(ctx) // also has a group whose members have not committed yet
	names := slicesx.Map(listed, func(l rdkafka.GroupListing) string { return l.Name })
	if err != nil || slices.Contains(names, name) {
		return nil
	}

	fix := "if the consumer has not started yet, start it first, or add --new"
	if near := typo.Nearest(name, names); near != "" {
		fix = "use the name " + near + "; or, " + fix
	}
	return &kafkasync.Fault{What: "Kafka has no consumer group " + name, Fix: fix}
}
