package record

import (
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// CleanStop records that a store's live index had applied all messages of the embedded broker after
// the node had stopped its pipeline.
type CleanStop struct {
	// Epoch is that of the pipeline's last lease. Every run of the pipeline raises the epoch, so
	// the CleanStop expires even under a release that does not clear it.
	Epoch uint64 `json:"epoch"`
	// Delayed is set if delayed redeliveries (delay messages) were still unsent at the stop, so
	// that a reconciliation pass must replace them.
	Delayed bool `json:"delayed,omitempty"`
}

// The reasons for a reconciliation pass after a restart.
const (
	whyDelayed = "delay messages were pending when the node stopped"
	// WhyRepair is also shown while a target that cannot be read back gets all rows.
	WhyRepair = "the embedded broker was restarted or replaced before the store had applied all messages"
)

// UseBroker records the ID of the embedded broker, or "" for external Kafka, and the node's start
// time. If the ID has changed, the unread messages and the offsets of all generations are gone.
// Each generation then returns to the stage Created, where no process consumes, and the leader
// resets its group. The documents stay, and applications keep reading them. epoch returns the epoch
// of a pipeline's last lease.
func (r *Record) UseBroker(id string, since time.Time, epoch func(pipeline string) uint64) {
	if r.Broker == id {
		return
	}
	r.Broker, r.BrokerSince = id, since
	for _, f := range r.Generations() {
		if f.Stage != Planned {
			f.Stage, f.Backfill = Created, 0
		}
	}
	f := r.Served
	if f == nil {
		return
	}
	stop := f.CleanStop
	f.Resending, f.Adopt, f.CleanStop = true, false, nil
	f.Resuming = stop != nil && id != "" && stop.Epoch == epoch(f.Definition.Pipeline)
	if f.Resuming && stop.Delayed {
		f.RequestPass(whyDelayed, source.Commit{})
	}
}

// ResumeWithoutResend marks the generation as loaded again after a broker restart, without
// resending its rows: its consumer group starts at the new broker's first offset.
func (f *Generation) ResumeWithoutResend() { f.Stage, f.Resending, f.Resuming = Sent, false, false }

// ReconcileLostMessages recovers from a broker restart without resending all rows: a reconciliation
// pass makes up for the lost messages. The target must be readable.
func (f *Generation) ReconcileLostMessages() {
	f.ResumeWithoutResend()
	if f.Passes.Current != nil { // it may have passed the rows of the lost messages
		f.Passes.Abort()
	}
	f.RequestPass(WhyRepair, source.Commit{})
	f.Passes.Repair, f.Retried = true, time.Time{} // a pass skips the rejected documents
}

// RecordResendBackfill records the backfill that sends all rows to a generation. After a restart,
// that backfill and its guard replace any reconciliation pass that runs as a backfill.
func (f *Generation) RecordResendBackfill(backfill uint64) {
	f.Stage, f.Backfill, f.Resuming = Backfilling, backfill, false
	if pass := f.Passes.Current; pass != nil && pass.Backfill != 0 {
		f.Passes.Current = nil
	}
	if pass := f.Passes.Last; pass != nil && pass.Backfill != 0 {
		pass.Held = 0
	}
}
