package kafka

import (
	"log/slog"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// watch polls librdkafka for delivery reports, errors and log lines until the window is closed.
func watch(p *rdkafka.Producer, w *window, log *slog.Logger, appended func(time.Time)) {
	journal := journal{log: log}
	for !w.closed.Load() {
		report := p.Poll()
		if !report.Appended.IsZero() {
			appended(report.Appended) // before the window wakes Publish, so that it is called before Publish returns
		}
		if report.Refused != nil { // before the window wakes Publish: the records may have been acknowledged, too
			w.fail(&deliveryError{topic: report.Topic, err: report.Refused})
		}
		if report.Records > 0 {
			w.setLastError(nil)
			w.acknowledged(report.Records, report.Bytes)
		}
		switch e := report.Event.(type) {
		case ck.Error:
			takeError(w, e)
		case ck.LogEvent:
			journal.add(e)
		}
	}
}

func takeError(w *window, err ck.Error) {
	switch {
	case err.IsFatal():
		w.fail(err)
	case err.Code() == ck.ErrAllBrokersDown && w.getLastError() != nil:
		// This error follows those of the single brokers, which hold the cause.
	default:
		w.setLastError(err)
	}
}

// deliveryError says that Kafka refused a record. Publish, which has the messages, makes a Fault of it.
type deliveryError struct {
	topic string
	err   error
}

func (e *deliveryError) Error() string { return "publishing to " + e.topic + ": " + e.err.Error() }
func (e *deliveryError) Unwrap() error { return e.err }

const (
	// cacheTag is the facility of the lines about metadata that librdkafka cannot use yet, such as that of partitions without
	// a leader. There are several a second then, and checkStall already reports the partitions without a leader.
	cacheTag = "METADATAUPDATE"
	// pidTag is the facility of the lines about the id of an idempotent producer.
	pidTag = "GETPID"
	// pidPatience is how long these lines may go on before they are logged as
	// warnings, and how long they must have stopped for this time to begin again.
	pidPatience = 10 * time.Second
)

// journal writes librdkafka's log lines to our log. The watcher owns it.
type journal struct {
	log                 *slog.Logger
	pidFirst, pidLatest time.Time
}

// add logs one line. It logs librdkafka's errors as warnings: Publish returns, or
// gives to Notify, those that need an operator.
func (j *journal) add(line ck.LogEvent) {
	const message = "librdkafka"
	args := []any{"tag", line.Tag, "text", line.Message}
	switch {
	case line.Tag == cacheTag, line.Tag == pidTag && j.maybeHarmless(line.Timestamp):
		j.log.Debug(message, args...)
	case line.Level <= 4: // syslog's warning, error, ...
		j.log.Warn(message, args...)
	case line.Level <= 6:
		j.log.Info(message, args...)
	default:
		j.log.Debug(message, args...)
	}
}

// maybeHarmless reports whether a line about the producer's id may still belong to
// a healthy start. Then librdkafka asks for the id over the connection to a bootstrap
// address, drops that connection once it knows the broker by its number, and warns
// "Broker handle destroyed without termination: retrying"; or the broker has just
// started as well, and librdkafka warns "Coordinator load in progress". It tries twice
// a second, so a real problem keeps on producing warnings.
func (j *journal) maybeHarmless(at time.Time) bool {
	if at.Sub(j.pidLatest) > pidPatience {
		j.pidFirst = at
	}
	j.pidLatest = at
	return at.Sub(j.pidFirst) < pidPatience
}
