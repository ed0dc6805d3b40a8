package kafka

import (
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

const (
	// After franz-go has failed, librdkafka sends everything for minFallback. The time quadruples
	// with each failure that follows within maxFallback of the end of the last fallback.
	minFallback = 15 * time.Second
	maxFallback = 16 * time.Minute
	// quotaShownFor is how long a quota is reported after the last throttling has ended.
	quotaShownFor = 30 * time.Second
)

const (
	whatFallback = "Kafka gets one request per partition instead of per broker"
	whatQuota    = "Kafka throttles kafkasync, which has exceeded a quota"
	fixQuota     = "raise the quota (producer_byte_rate or request_percentage) of kafkasync's user or client ID, " +
		"set compression.type under kafka.config, or lower the pipeline's backfill_rate"
)

// Health remembers what slows down the Sinks of a pipeline or delayer. It outlives them, because a
// failure that only franz-go has would otherwise end one Sink after the other. The zero value is
// ready to use, and safe for concurrent use.
type Health struct {
	mu             sync.Mutex
	causes         map[*Sink]error // why a Sink cannot open franz-go
	failure        error           // franz-go's last failure
	fallback       time.Duration
	fallbackUntil  time.Time
	throttledUntil time.Time

	batchBytes int64  // the limit for new Sinks; 0 unless a topic has refused a batch
	batchTopic string // that topic
}

// Notes describes each current cause of slow publishing.
func (h *Health) Notes() (notes []string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if time.Now().Before(h.fallbackUntil) {
		notes = append(notes, fmt.Sprintf("%s for another %s: %v", whatFallback, time.Until(h.fallbackUntil).Round(time.Second), h.failure))
	}
	for _, cause := range h.causes {
		notes = append(notes, fmt.Sprintf("%s: %v", whatFallback, cause))
	}
	if time.Since(h.throttledUntil) < quotaShownFor {
		notes = append(notes, whatQuota+": "+fixQuota)
	}
	if h.batchBytes > 0 {
		notes = append(notes, fmt.Sprintf("batches are limited to %d bytes: the topic %s has refused a larger one (max.message.bytes)",
			h.batchBytes, h.batchTopic))
	}

	return slicesx.SortedSet(notes)
}

// setCause records why a Sink cannot open franz-go; nil clears that. It reports whether a
// fallback has just begun.
func (h *Health) setCause(s *Sink, cause error) (began bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if cause == nil {
		delete(h.causes, s)
		return false
	}

	if h.causes == nil {
		h.causes = map[*Sink]error{}
	}
	began = h.causes[s] == nil
	h.causes[s] = cause
	return began
}

// fallBack selects librdkafka after a failure of franz-go, and returns for how long.
func (h *Health) fallBack(failure error) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()

	since := time.Since(h.fallbackUntil)
	if since < 0 { // another Sink has had the same failure
		return -since
	}

	if since > maxFallback {
		h.fallback = 0
	}
	h.fallback = min(max(minFallback, 4*h.fallback), maxFallback)
	h.failure = failure
	h.fallbackUntil = time.Now().Add(h.fallback)
	return h.fallback
}

// resetBackoff records that librdkafka has failed too, so that franz-go was not the cause.
func (h *Health) resetBackoff() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.fallback = 0
}

func (h *Health) isFallingBack() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Now().Before(h.fallbackUntil)
}

// throttle records that a broker will not respond for the given time.
func (h *Health) throttle(pause time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.throttledUntil = timex.Later(h.throttledUntil, time.Now().Add(pause))
}

// isThrottled reports whether a quota explains why a broker is silent.
func (h *Health) isThrottled() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.throttledUntil) < stallAfter
}

// limitBatches makes new Sinks send batches of at most this size, unless their limit is lower.
func (h *Health) limitBatches(topic string, bytes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.batchBytes == 0 || bytes < h.batchBytes {
		h.batchBytes = bytes
		h.batchTopic = topic
	}
}

// clearBatchLimit records that a single message was too large, so that batches were not the cause.
func (h *Health) clearBatchLimit() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.batchBytes = 0
}

func (h *Health) batchLimit() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.batchBytes
}
