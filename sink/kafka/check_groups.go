package kafka

import (
	"context"
	"slices"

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

// checkGroups warns once for each prefix whose groups kafkasync may not read. It is no error,
// because the groups that exist today may have ACLs of their own.
func (a *topicAdmin) checkGroups(ctx context.Context, groups []GroupFamily) (findings []kafkasync.Finding) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var denied []string
	for _, g := range groups {
		if slices.Contains(denied, g.Prefix) || a.mayReadGroup(ctx, g.Name) {
			continue
		}
		denied = append(denied, g.Prefix)
		findings = append(findings, kafkasync.Finding{
			ID: "K11", Severity: kafkasync.SeverityWarning, What: "Kafka does not allow kafkasync to use the consumer groups " + g.Prefix + "*",
			Why: g.Risk, Fix: a.cfg.formatGrantACLCommand("--group " + g.Prefix + " --resource-pattern-type prefixed --operation Read"),
		})
	}
	return findings
}

// mayReadGroup returns false only if Kafka says so. Some brokers list no allowed operations.
func (a *topicAdmin) mayReadGroup(ctx context.Context, name string) bool {
	result, err := a.DescribeConsumerGroups(ctx, []string{name}, ck.SetAdminOptionIncludeAuthorizedOperations(true))
	if err != nil || len(result.ConsumerGroupDescriptions) == 0 {
		return !rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed)
	}
	group := result.ConsumerGroupDescriptions[0]
	allowed := group.AuthorizedOperations
	return group.Error.Code() != ck.ErrGroupAuthorizationFailed &&
		(len(allowed) == 0 || slices.Contains(allowed, ck.ACLOperationRead) || slices.Contains(allowed, ck.ACLOperationAll))
}
