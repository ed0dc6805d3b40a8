package wide

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TryJoin returns the error with which a group's coordinator would refuse a consumer. librdkafka
// could find that out only by joining, and only once the topics exist.
//
// TryJoin changes nothing. It claims a member ID that no group has, which the coordinator notices
// only after it has checked the ACLs and the session timeout.
func (p *Producer) TryJoin(ctx context.Context, group string, session time.Duration) error {
	request := kmsg.NewPtrJoinGroupRequest()
	request.Group = group
	request.MemberID = "kafkasync-check"
	request.SessionTimeoutMillis = int32(session.Milliseconds())
	request.RebalanceTimeoutMillis = request.SessionTimeoutMillis
	request.ProtocolType = "consumer"
	request.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "cooperative-sticky", Metadata: new(kmsg.ConsumerMemberMetadata).AppendTo(nil)}}

	response, err := request.RequestWith(ctx, p.client)
	if err == nil && response.ErrorCode != kerr.UnknownMemberID.Code {
		err = kerr.ErrorForCode(response.ErrorCode)
	}
	if err != nil {
		return convertError(err)
	}
	return nil
}
