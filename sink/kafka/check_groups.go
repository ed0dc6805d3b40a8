package kafka

import (
	"context"
	"maps"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// GroupFamily describes consumer groups that kafkasync will use, for Check to verify their ACLs.
type GroupFamily struct {
	Name   string // of one such group, which need not exist
	Prefix string // of all such groups, including future ones
	Risk   string // what fails without the ACL
}

// checkGroups warns once for each prefix whose groups kafkasync may not describe. It is no error,
// because the groups that exist today may have ACLs of their own.
func (a *topicAdmin) checkGroups(ctx context.Context, groups []GroupFamily) (findings []kafkasync.Finding) {
	if len(groups) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	properties := map[string]string{"bootstrap.servers": a.cfg.bootstrapServers(), "group.id": groups[0].Name}
	maps.Copy(properties, a.cfg.Properties)
	admin, err := rdkafka.NewGroupAdmin(properties, a.cfg.Token)
	if err != nil {
		return nil // K01 reports settings that librdkafka rejects
	}
	defer admin.Close()

	for _, g := range groups {
		if _, err := admin.Describe(ctx, g.Name); !rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed) {
			continue
		}
		findings = append(findings, kafkasync.Finding{
			ID:       "K11",
			Severity: kafkasync.SeverityWarning,
			What:     "Kafka does not allow kafkasync to use the consumer groups " + g.Prefix + "*",
			Why:      g.Risk,
			Fix:      a.cfg.formatGrantACLCommand("--group " + g.Prefix + " --resource-pattern-type prefixed --operation Read"),
		})
	}
	return findings
}
