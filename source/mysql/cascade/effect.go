package cascade

import (
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// A confirmed change leads from a candidate to the current row, so it can span later changes, which
// the binlog has. Under `track`, those must not be reported again. This file gives each change the
// part that the cascades themselves have made. What the current row does not confirm is unknown.

// fate is what the cascades of a round have done to one key.
type fate struct {
	ended   []row       // the versions that were deleted, or have got another key
	updated []candidate // the versions that have kept their key
	created row         // the version that has got this key, or nil
}

// withEffects sets the Effect of the changes that compare has found. The first change of a row
// gets all of it. A row that is as it was gets a change too, because it has changed in between.
func (t *table) withEffects(changes []source.Change, candidates []candidate, living map[rowID]row) []source.Change {
	fates, order := t.fatesOf(candidates)

	reported := map[rowID]bool{}
	for i := range changes {
		id := t.idOfChange(&changes[i])

		changes[i].Effect = &source.Effect{}
		if !reported[id] {
			changes[i].Effect = t.effectOf(changes[i].Op, fates[id], living[id])
		}
		reported[id] = true
	}

	for _, id := range order {
		if now := living[id]; now != nil && !reported[id] {
			change := t.change(kafkasync.Updated, now, now)
			change.Effect = t.effectOf(change.Op, fates[id], now)
			changes = append(changes, change)
		}
	}
	return changes
}

func (t *table) idOfChange(c *source.Change) rowID {
	if c.Op == kafkasync.Created {
		return t.idOf(c.New)
	}
	return t.idOf(c.Old)
}

func (t *table) fatesOf(candidates []candidate) (fates map[rowID]fate, order []rowID) {
	fates = map[rowID]fate{}

	for _, c := range candidates {
		id := t.idOf(c.row)
		h, isKnown := fates[id]
		if !isKnown {
			order = append(order, id)
		}

		switch {
		case c.isNew:
			h.created = c.row
		case c.isResult:
		case c.next == nil || t.idOf(c.next) != id:
			h.ended = append(h.ended, c.row)
		default:
			h.updated = append(h.updated, c)
		}
		fates[id] = h
	}
	return fates, order
}

// effectOf returns the effect for a change with some operation. now is nil if the row is gone.
func (t *table) effectOf(op kafkasync.Op, h fate, now row) *source.Effect {
	unknown := make(row, len(t.columns))
	old, next := unknown, unknown

	switch isCreated, isEnded := h.created != nil, len(h.ended) > 0; {
	case op == kafkasync.Created && !isEnded && len(h.updated) == 0:
		if next = now; isCreated {
			next = h.created
		}
	case op == kafkasync.Created || isCreated:
	case isEnded && now == nil:
		old = agreementOf(h.ended)
	case isEnded: // the key is in use again, or the candidate was wrong
	case now == nil: // the binlog has the delete, so only the foreign keys are in doubt
		old = beforeUpdates(h.updated, slices.Repeat(row{{Kind: source.Null}}, len(t.columns)), false)
	default:
		old, next = beforeUpdates(h.updated, now, true), now
	}

	return &source.Effect{Old: old, New: next}
}

// agreementOf returns the values that all versions of a row have. The others are Absent.
func agreementOf(versions []row) row {
	agreed := slices.Clone(versions[0])
	for _, v := range versions[1:] {
		for slot := range agreed {
			if !agreed[slot].Equal(v[slot]) {
				agreed[slot] = source.Value{}
			}
		}
	}
	return agreed
}

// beforeUpdates undoes some updates of a row. A value is Absent if the row does not exist, if it
// does not show the result of an update, or if the updates differ about the old value.
func beforeUpdates(updates []candidate, now row, exists bool) row {
	old := slices.Clone(now)

	for slot := range old {
		var versions []row
		for _, u := range updates {
			switch {
			case u.row[slot].Equal(u.next[slot]):
			case exists && u.next[slot].Equal(now[slot]):
				versions = append(versions, row{u.row[slot]})
			default:
				versions = append(versions, row{{}})
			}
		}

		if len(versions) > 0 {
			old[slot] = agreementOf(versions)[0]
		}
	}
	return old
}
