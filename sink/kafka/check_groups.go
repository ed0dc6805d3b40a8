package kafka

import (
	"context"
	"fmt"
	"maps"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// GroupFamily describes consumer groups that kafkasync will use, for Check to verify their ACLs.
type GroupFamily struct {
	Name   string // of one such group, which need not exist
	Prefix string // of all such groups, including future ones
	Risk   string // what fails without the ACL

	// SessionTimeout is that of the members of the group Name. If it is set, Check tries to join.
	SessionTimeout time.Duration
}

// checkGroups warns once for each prefix whose groups kafkasync may not describe. It is no error,
// because the groups that exist today may have ACLs of their own. It tries to join the other groups.
func (s *Sink) checkGroups(ctx context.Context, groups []GroupFamily) (findings []kafkasync.Finding) {
	if len(groups) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	properties := map[string]string{"bootstrap.servers": s.cfg.bootstrapServers(), "group.id": groups[0].Name}
	maps.Copy(properties, s.cfg.Properties)
	admin, err := rdkafka.NewGroupAdmin(properties, s.cfg.Token)
	if err != nil {
		return nil // K01 reports settings that librdkafka rejects
	}
	defer admin.Close()

	for _, g := range groups {
		if _, err := admin.Describe(ctx, g.Name); !rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed) {
			findings = append(findings, s.checkJoin(ctx, g)...)
			continue
		}
		findings = append(findings, finding.Warning(finding.GroupACLs,
			"Kafka does not allow kafkasync to use the consumer groups "+g.Prefix+"*",
			g.Risk,
			s.cfg.formatGrantGroupsCommand(g)))
	}
	return findings
}

// checkJoin reports a coordinator that would refuse the group's members. It needs franz-go, whose
// absence K10 reports.
func (s *Sink) checkJoin(ctx context.Context, g GroupFamily) []kafkasync.Finding {
	if g.SessionTimeout == 0 || s.wide.connector == nil {
		return nil
	}
	client, _ := s.wide.connector.await(ctx)
	if client == nil {
		return nil
	}

	found := kafkasync.Finding{ID: finding.DelayerGroup, Severity: kafkasync.SeverityError, Why: g.Risk}
	switch err := client.TryJoin(ctx, g.Name, g.SessionTimeout); {
	case err == nil:
		return nil
	case rdkafka.IsCode(err, ck.ErrInvalidSessionTimeout):
		found.What = fmt.Sprintf("Kafka refuses the session timeout of %s for the consumer group %s", g.SessionTimeout, g.Name)
		found.Fix = rdkafka.SessionTimeoutFix("under kafka.config")
	case rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed):
		found.What = "Kafka does not allow kafkasync to join the consumer group " + g.Name
		found.Fix = s.cfg.formatGrantGroupsCommand(g)
	case rdkafka.IsTransient(err): // a new cluster creates its coordinators on first use
		return nil
	default:
		found.Severity = kafkasync.SeverityWarning
		found.What = fmt.Sprintf("kafkasync may be unable to join the consumer group %s: %v", g.Name, err)
		found.Fix = "stop any other program that uses the group, and check the brokers' group.max.size and their logs"
	}
	return []kafkasync.Finding{found}
}

func (c Config) formatGrantGroupsCommand(g GroupFamily) string {
	return c.formatGrantACLCommand(quote.Flag("--group", g.Prefix) + " --resource-pattern-type prefixed --operation Read")
}
