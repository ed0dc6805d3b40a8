package rdkafka

import (
	"context"
	"errors"
	"slices"
	"strings"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// IsCode reports whether err is an error of librdkafka with one of these codes.
func IsCode(err error, codes ...ck.ErrorCode) bool {
	var e ck.Error
	return errors.As(err, &e) && slices.Contains(codes, e.Code())
}

// IsOutOfRange reports whether the partition has no record at the offset to read from.
func IsOutOfRange(err error) bool {
	return IsCode(err, ck.ErrAutoOffsetReset, ck.ErrOffsetOutOfRange, ck.ErrNoOffset)
}

// IsFenced reports whether the group has gone on without this member, which may join it again.
func IsFenced(err error) bool {
	return IsCode(err, ck.ErrIllegalGeneration, ck.ErrUnknownMemberID)
}

// IsMissing reports whether a topic does not exist.
func IsMissing(err error) bool {
	return IsCode(err, ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic, ck.ErrUnknownTopicID)
}

// IsLoginRefused reports whether the brokers refuse the user or the password.
func IsLoginRefused(err error) bool {
	return IsCode(err, ck.ErrAuthentication, ck.ErrSaslAuthenticationFailed) ||
		// If a broker closes the connection instead of refusing the login, librdkafka reports a transport failure.
		IsCode(err, ck.ErrTransport) && strings.Contains(err.Error(), "SASL authentication error")
}

// IsUnreachable reports whether no broker has answered.
func IsUnreachable(err error) bool {
	return IsCode(err, ck.ErrTransport, ck.ErrAllBrokersDown, ck.ErrResolve, ck.ErrTimedOut)
}

// IsTransient reports whether an error of a consumer passes by itself, such as that of a broker that restarts or a topic that is not there yet.
func IsTransient(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || IsUnreachable(err) || IsMissing(err) || IsCode(err,
		ck.ErrTimedOutQueue, ck.ErrWaitCoord, ck.ErrState, ck.ErrInProgress, ck.ErrPrevInProgress, ck.ErrRequestTimedOut,
		ck.ErrNetworkException, ck.ErrRebalanceInProgress, ck.ErrCoordinatorLoadInProgress, ck.ErrCoordinatorNotAvailable,
		ck.ErrNotCoordinator, ck.ErrLeaderNotAvailable, ck.ErrNotLeaderForPartition, ck.ErrBrokerNotAvailable,
		ck.ErrReplicaNotAvailable, ck.ErrUnknownPartition, ck.ErrFencedLeaderEpoch, ck.ErrUnknownLeaderEpoch,
		ck.ErrOffsetNotAvailable, ck.ErrKafkaStorageError,
		ck.ErrUnknown,             // UNKNOWN_SERVER_ERROR: the broker does not say what is wrong, and mostly answers the next request
		ck.ErrInconsistentTopicID) // the topic was created again, which not every broker knows yet
}

// IsFetchedAgain reports whether librdkafka goes on fetching a partition by itself after an error that has come in the place of a record.
// So it does after all answers of brokers but IsOutOfRange. Its own errors are about records that it cannot read and then leaves out.
func IsFetchedAgain(err error) bool {
	var e ck.Error
	return IsTransient(err) || errors.As(err, &e) && e.Code() >= ck.ErrUnknown && !IsOutOfRange(err)
}

// Latest returns which error a status is to show when err follows shown. That is err, unless it would hide a refused login: after one,
// librdkafka also reports that all brokers are down, and every request times out.
func Latest(shown, err error) error {
	if IsLoginRefused(shown) && IsTransient(err) {
		return shown
	}
	return err
}
