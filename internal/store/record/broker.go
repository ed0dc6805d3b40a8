package record

import "time"

// UseBroker records the ID of the embedded broker, or "" for external Kafka, and the node's start
// time. If the ID has changed, the unread messages and the offsets of all fills are gone. Each fill
// then returns to the stage Created, where no process consumes, and the leader resets its group and
// resends its rows. The documents stay, and applications keep reading them.
func (r *Record) UseBroker(id string, since time.Time) {
	if r.Broker == id {
		return
	}
	r.Broker, r.BrokerSince = id, since
	for _, f := range r.Fills() {
		if f.Stage != Planned {
			f.Stage, f.Backfill = Created, 0
		}
	}
	if f := r.Served; f != nil {
		f.Resending, f.Adopt = true, false
		// The resend and its guard replace the passes that are backfills.
		if pass := f.Passes.Current; pass != nil && pass.Backfill != 0 {
			f.Passes.Current = nil
		}
		if pass := f.Passes.Last; pass != nil && pass.Backfill != 0 {
			pass.Held = 0
		}
	}
}
