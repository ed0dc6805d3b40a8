package record

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Presence says which new connections to a target have found a generation intact; "" if unknown.
type Presence string

// The values of Presence.
const (
	OnAll  Presence = "all"
	OnSome Presence = "some"
	OnNone Presence = "none"
)

// settleTime is the least time for which an address that has alternated must stay on one server.
const settleTime = time.Minute

// recordPresence notes that the target's address alternates if the generation comes and goes.
// Deleted documents do not come back.
func (gen *Generation) recordPresence(p Presence, now time.Time) {
	if p == "" {
		return
	}
	if p == OnSome || gen.Presence != "" && gen.Presence != p {
		gen.Alternated = now
	}
	gen.Presence = p
}

// steadySince returns when the generation began, or when its address last alternated.
func (gen *Generation) steadySince() time.Time {
	if gen.Alternated.IsZero() {
		return gen.LoadStartTime()
	}
	return gen.Alternated
}

// EarliestReindexTime returns the earliest time at which this generation may be rebuilt after it
// has lost data. The delay doubles with each consecutive loss. Otherwise a target that keeps losing
// its documents, such as a cache that the application flushes, would cause constant backfills.
//
// The delay starts again whenever the address alternates, because a reindex repairs only one
// server. Reindexes thus end once the delay exceeds the time that the address stays on each.
func (gen *Generation) EarliestReindexTime() time.Time {
	delay := repairBackoff(gen.Losses)
	if !gen.Alternated.IsZero() {
		delay = max(delay, settleTime)
	}
	if delay == 0 {
		return time.Time{}
	}
	return gen.steadySince().Add(delay)
}

// repairBackoff returns the pause before a repair that follows so many recent ones.
func repairBackoff(repairs int) time.Duration {
	return wait.Backoff(repairs, 15*time.Second, 32*time.Minute)
}
