package kafka

import (
	"log/slog"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// pollProducerEvents polls librdkafka for delivery reports, errors and log lines, until the Sink
// is closed.
func (s *Sink) pollProducerEvents() {
	w := s.window
	forwarder := logForwarder{log: s.log}
	for !w.closed.Load() {
		report := s.producer.Poll()
		if report.Throttled > 0 {
			s.health.throttle(report.Throttled)
		}
		if !report.Appended.IsZero() && s.appended != nil {
			s.appended(report.Appended) // before the window wakes Publish, which may then return
		}

		// One report can hold both a failure and acknowledgements, as when an acknowledged offset
		// reveals a truncated log. Store the failure first. Otherwise Publish could wake up, find
		// nothing in flight, and return nil.
		if report.Refused != nil {
			w.fail(&deliveryError{topic: report.Topic, err: report.Refused})
		}
		if report.Records > 0 {
			w.setLastError(nil)
			w.releaseAcked(report.Records, report.Bytes)
		}

		switch e := report.Event.(type) {
		case ck.Error:
			recordProducerError(w, e)
		case ck.LogEvent:
			forwarder.forward(e)
		}
	}
}

func recordProducerError(w *inFlightWindow, err ck.Error) {
	switch {
	case err.IsFatal():
		w.fail(err)
	case err.Code() == ck.ErrAllBrokersDown && w.getLastError() != nil:
		// Ignore the generic "all brokers are down". The error that is already recorded is more
		// useful, because it says why the connection to a broker failed.
	default:
		w.setLastError(err)
	}
}

// deliveryError means that Kafka rejected a record. Publish, which has the messages, turns it into
// a Fault.
type deliveryError struct {
	topic string
	err   error
	wide  bool // franz-go has sent the record
}

func (e *deliveryError) Error() string { return "publishing to " + e.topic + ": " + e.err.Error() }
func (e *deliveryError) Unwrap() error { return e.err }

const (
	// cacheTag is the log facility for metadata that librdkafka cannot use yet, such as that of
	// leaderless partitions. Its lines are logged only at debug level: there are several a second,
	// and checkForStalledAcks already reports leaderless partitions.
	cacheTag = "METADATAUPDATE"
	// pidTag is the log facility for acquiring the idempotent producer's ID.
	pidTag = "GETPID"
	// pidGrace is how long librdkafka's log lines about acquiring a producer ID may continue before
	// they count as warnings. After a silence of the same length, the grace period restarts.
	pidGrace = 10 * time.Second
)

// logForwarder writes librdkafka's log lines to the logger. Only the goroutine in
// pollProducerEvents uses it.
type logForwarder struct {
	log                 *slog.Logger
	pidFirst, pidLatest time.Time
}

// forward logs one line. librdkafka's errors become warnings, because those that need an operator
// are returned by Publish or passed to Notify.
func (f *logForwarder) forward(line ck.LogEvent) {
	const message = "librdkafka"
	args := []any{"tag", line.Tag, "text", line.Message}
	switch {
	case line.Tag == cacheTag, line.Tag == pidTag && f.shouldIgnoreProducerIDWarning(line.Timestamp):
		f.log.Debug(message, args...)
	case line.Level <= 4: // syslog's warning, error, ...
		f.log.Warn(message, args...)
	case line.Level <= 6:
		f.log.Info(message, args...)
	default:
		f.log.Debug(message, args...)
	}
}

// shouldIgnoreProducerIDWarning reports whether a librdkafka warning about acquiring the idempotent
// producer's ID can be ignored. That is the case for the first 10 seconds (pidGrace) of a series of
// such warnings. librdkafka retries twice a second, so a real problem keeps producing warnings
// after that.
//
// Even a healthy start logs such warnings. librdkafka requests the ID over a bootstrap connection,
// drops that connection once it knows the broker by ID, and warns "Broker handle destroyed without
// termination: retrying". If the broker has just started too, librdkafka warns "Coordinator load in
// progress".
func (f *logForwarder) shouldIgnoreProducerIDWarning(at time.Time) bool {
	if at.Sub(f.pidLatest) > pidGrace {
		f.pidFirst = at
	}
	f.pidLatest = at
	return at.Sub(f.pidFirst) < pidGrace
}
