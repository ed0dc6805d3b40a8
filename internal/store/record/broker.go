package record

import (
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// CleanStop records that a node with the embedded Kafka broker shut down without losing a store's
// messages: the node first stopped the pipeline, and the store then applied every message.
type CleanStop struct {
	// Epoch is the pipeline's lease epoch at the shutdown. The CleanStop is valid only until the
	// pipeline runs again, which raises the epoch.
	Epoch uint64 `json:"epoch"`
	// Delayed is set if the broker still held unsent delay messages that the store needs. They are
	// lost with the broker, so the store must be reconciled with its query after the restart.
	Delayed bool `json:"delayed,omitempty"`
}

// ResetIfBrokerChanged records which Kafka broker the store uses. id is the ID of the embedded
// broker, or "" for external Kafka. since is the node's start time. epoch returns the epoch of a
// pipeline's last lease.
//
// A changed ID means that the store's unread messages and consumer offsets are gone. The live
// generation and the generation being built then return to the stage Created, in which no process
// consumes until the leader has set new offsets. The documents stay, and applications keep reading
// them.
func (r *Record) ResetIfBrokerChanged(id string, since time.Time, epoch func(pipeline string) uint64) {
	if r.Broker == id {
		return
	}

	r.Broker = id
	r.BrokerSince = since
	for _, gen := range r.ActiveGenerations() {
		if gen.Stage != Planned {
			gen.Stage = Created
			gen.Backfill = 0
		}
	}

	gen := r.Live
	if gen == nil {
		return
	}

	gen.Loaded = time.Time{} // a repair may follow

	stop := gen.CleanStop
	gen.CleanStop = nil
	gen.Adopt = false
	gen.Resending = true
	gen.Resuming = stop != nil && id != "" && stop.Epoch == epoch(gen.Definition.Pipeline)
	if gen.Resuming && stop.Delayed {
		gen.RequestFullPass("delay messages were pending when the node stopped", source.Commit{})
	}
}

// ResumeWithoutBackfill marks the generation as fully loaded again after a restart of the embedded
// Kafka broker, which starts with empty topics. No rows are resent: the generation's consumer group
// just consumes its topic from the beginning.
func (gen *Generation) ResumeWithoutBackfill() {
	gen.Stage = Sent
	gen.Resending, gen.Resuming = false, false
}

// RequestRepairAfterMessageLoss recovers from a restart of the embedded broker, which loses all
// unread messages. Instead of resending all rows, it requests a full comparison of the target with
// the query. The target must therefore support reading documents back.
func (gen *Generation) RequestRepairAfterMessageLoss() {
	gen.ResumeWithoutBackfill()

	// Abort a running comparison. It may have checked a row before the row changed, and the message
	// for that change may be lost.
	if gen.Passes.Current != nil {
		gen.Passes.AbortCurrent()
	}

	gen.RequestPassFor(PassForLostMessages)
	gen.Passes.Repair = true
	gen.Retried = time.Time{} // reconciliation skips rejected documents
}

// RecordBackfillStarted records the ID of the backfill that sends all rows to this generation.
//
// A write-only target is also reconciled by backfills. The new backfill supersedes such a
// pass, so this method drops it and any of its deletes that await approval. The new backfill gets
// its own check by the delete guard.
func (gen *Generation) RecordBackfillStarted(backfill uint64) {
	gen.Stage = Backfilling
	gen.Backfill = backfill
	gen.Resuming = false

	if pass := gen.Passes.Current; pass != nil && pass.Backfill != 0 {
		gen.Passes.Current = nil
	}
	if pass := gen.Passes.Last; pass != nil && pass.Backfill != 0 {
		pass.Held = 0
	}
}
