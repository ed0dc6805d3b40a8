package rdkafka

import (
	"context"
	"errors"
	"slices"
	"strings"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// IsCode reports whether err is a librdkafka error with one of these codes.
func IsCode(err error, codes ...ck.ErrorCode) bool {
	var e ck.Error
	return errors.As(err, &e) && slices.Contains(codes, e.Code())
}

// IsOutOfRange reports whether the partition has no record at the offset to read from.
func IsOutOfRange(err error) bool {
	return IsCode(err, ck.ErrAutoOffsetReset, ck.ErrOffsetOutOfRange, ck.ErrNoOffset)
}

// IsFenced reports whether the group has rebalanced without this member, which may rejoin.
func IsFenced(err error) bool {
	return IsCode(err, ck.ErrIllegalGeneration, ck.ErrUnknownMemberID)
}

// IsJoinRefused reports whether the coordinator has refused a member. librdkafka keeps trying.
func IsJoinRefused(err error) bool {
	return err != nil && strings.Contains(err.Error(), "JoinGroup failed")
}

// SessionTimeoutFix returns the advice for INVALID_SESSION_TIMEOUT. place says where the client's
// properties are.
func SessionTimeoutFix(place string) string {
	return "set session.timeout.ms " + place + " to a value between the brokers' group.min.session.timeout.ms and " +
		"group.max.session.timeout.ms, or change those limits"
}

// IsTopicMissing reports whether a topic does not exist.
func IsTopicMissing(err error) bool {
	return IsCode(err, ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic, ck.ErrUnknownTopicID)
}

// IsAuthFailure reports whether the brokers rejected the credentials.
func IsAuthFailure(err error) bool {
	return IsCode(err, ck.ErrAuthentication, ck.ErrSaslAuthenticationFailed) ||
		// If a broker closes the connection instead of rejecting the credentials, librdkafka
		// reports a transport failure.
		IsCode(err, ck.ErrTransport) && strings.Contains(err.Error(), "SASL authentication error")
}

// IsUnreachable reports whether no broker has answered.
func IsUnreachable(err error) bool {
	return IsCode(err, ck.ErrTransport, ck.ErrAllBrokersDown, ck.ErrResolve, ck.ErrTimedOut)
}

// IsSlowCoordinator reports whether a request for committed offsets has timed out. That says
// nothing about the brokers: during a rebalance, a member's requests queue behind its JoinGroup.
func IsSlowCoordinator(err error) bool { return errors.Is(err, ErrFetchCommitted) && isTimeout(err) }

func isTimeout(err error) bool { return IsCode(err, ck.ErrTimedOut, ck.ErrTimedOutQueue) }

// partitionLeaderError is the failure of a request to the leaders of partitions, just after a
// broker has named them.
type partitionLeaderError struct{ error }

func (e partitionLeaderError) Unwrap() error { return e.error }

// IsTransient reports whether a consumer error goes away by itself, as when a broker restarts or a
// topic does not exist yet.
func IsTransient(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || IsUnreachable(err) || IsTopicMissing(err) || IsCode(err,
		ck.ErrTimedOutQueue, ck.ErrWaitCoord, ck.ErrState, ck.ErrInProgress, ck.ErrPrevInProgress, ck.ErrRequestTimedOut,
		ck.ErrNetworkException, ck.ErrRebalanceInProgress, ck.ErrCoordinatorLoadInProgress, ck.ErrCoordinatorNotAvailable,
		ck.ErrNotCoordinator, ck.ErrLeaderNotAvailable, ck.ErrNotLeaderForPartition, ck.ErrBrokerNotAvailable,
		ck.ErrReplicaNotAvailable, ck.ErrUnknownPartition, ck.ErrFencedLeaderEpoch, ck.ErrUnknownLeaderEpoch,
		ck.ErrOffsetNotAvailable, ck.ErrKafkaStorageError,
		ck.ErrUnknown,             // UNKNOWN_SERVER_ERROR: the next request usually succeeds
		ck.ErrInconsistentTopicID) // not every broker knows the recreated topic yet
}

// IsRetriedFetchError reports whether librdkafka retries the fetch that failed with err. librdkafka
// retries after transient errors, and after every error from a broker unless IsOutOfRange matches
// it. The remaining errors arise in librdkafka itself when it cannot read a record. Such a record
// is skipped, not retried.
func IsRetriedFetchError(err error) bool {
	var e ck.Error
	return IsTransient(err) || errors.As(err, &e) && e.Code() >= ck.ErrUnknown && !IsOutOfRange(err)
}

// MoreInformativeError chooses which of two consecutive errors to show in a status. It returns
// latest, unless that would hide an authentication failure. After such a failure, librdkafka also
// reports that all brokers are down, and every request times out.
func MoreInformativeError(previous, latest error) error {
	if IsAuthFailure(previous) && IsTransient(latest) {
		return previous
	}
	return latest
}
