package group

import (
	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// HasFencedItself reports whether FENCED_INSTANCE_ID comes from a static member's own expired
// session, and not from a second process with the same instance ID.
//
// When the session expires, librdkafka drops its member ID and joins again. A commit that is sent
// meanwhile has the old ID or none, and reaches the coordinator behind the JoinGroup. The events
// that tell of the expiry come before its result, after it, or never. But the member ID has
// changed, whereas a member that another process has replaced keeps its ID.
func (a *Assignment[P]) HasFencedItself() bool {
	return a.Lost || a.fencedItself || a.Committing && a.isOutdated(a.sentAs)
}

func (a *Assignment[P]) noteFencedCommit(err error, sentAs string) {
	if rdkafka.IsCode(err, ck.ErrFencedInstanceID) && a.isOutdated(sentAs) {
		a.fencedItself = true
	}
}

func (a *Assignment[P]) isOutdated(memberID string) bool {
	return a.work.StaticID != nil && (memberID == "" || memberID != a.work.StaticID())
}

func (a *Assignment[P]) staticMemberID() string {
	if a.work.StaticID == nil {
		return ""
	}
	return a.work.StaticID()
}
