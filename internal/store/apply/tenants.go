package apply

import (
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

var errNoKeyForm = errors.New("the key of the tenants' table is not known yet")

// keyForm returns how the tenants' keys are written in IDs; "" before the query is analyzed.
func (h *Handler) keyForm() source.KeyForm {
	if trace := h.cfg.state().Trace; trace != nil {
		return trace.KeyForm
	}
	return ""
}

// documentOf returns the ID of a message's document, and its tenant if it has one. ok is false for
// the message of another table, with which the topic may be shared.
func (h *Handler) documentOf(m *kafkasync.Message) (id []byte, owner string, ok bool) {
	d := &h.cfg.Definition
	table, owner := d.Tenants.Generalize(m.Table)

	switch {
	case table != d.Table || !h.cfg.isOwnPipeline(m), m.Dropped:
		return nil, "", false
	case owner == "":
		return m.Key, "", true
	}
	return []byte(tenant.ID(owner, string(m.Key), h.keyForm())), owner, true
}

// addTenantMessage notes what the leader must learn from a tenant's message before its offset is
// committed. A truncate or a sweep of one tenant must never run on the whole target.
func (w *work) addTenantMessage(m *kafkasync.Message, owner string) {
	event := func() *record.TenantEvent {
		if w.tenants == nil {
			w.tenants = &record.TenantEvent{}
		}
		return w.tenants
	}

	// A tenant that comes and goes between two censuses would otherwise keep its documents.
	if m.Delayed == 0 && w.cfg.state().Tenants.IsRevealedBy(owner, w.committedAt(m)) {
		event().Seen = slicesx.AppendNew(event().Seen, owner)
	}

	switch {
	case m.Op == kafkasync.Truncated:
		event().Emptied = slicesx.AppendNew(event().Emptied, owner)
		event().Request = record.Request{Why: m.Table + " was truncated", Pos: m.Pos, Xid: m.Xid, Committed: w.committedAt(m)}
	case m.Sweep > 0 && m.For == "":
		event().Compare = slicesx.AppendNew(event().Compare, owner)
	default:
		w.sweep = max(w.sweep, m.Sweep)
	}
}
