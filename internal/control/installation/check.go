package installation

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const checkTimeout = 10 * time.Second

// CheckFirstStart returns what an installation that has never run would have to adopt. topics are
// those that its rules do not share. It leaves Kafka's errors to the other checks.
func CheckFirstStart(ctx context.Context, reader scan.Reader, name string, topics []string) (findings []kafkasync.Finding) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	owned := ownerTopic{name: OwnerTopic(name)}
	if owned.refresh(ctx, reader) == nil && owned.current() != (Owner{}) {
		findings = append(findings, kafkasync.FindingOf(finding.OtherOwner, nameTakenFault(name, owned.current())))
	}

	var used []string
	partitions, _ := reader.Partitions(ctx, topics...)
	for _, p := range partitions {
		if p.End > 0 {
			used = append(used, p.Topic)
		}
	}

	if len(used) > 0 {
		findings = append(findings, kafkasync.FindingOf(finding.OtherOwner, topicsTakenFault(slicesx.SortedSet(used), nil)))
	}
	return findings
}
