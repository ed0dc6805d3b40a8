package capture

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// causeMisnamed tells the user why a table must be resent although its name is the same as before.
const causeMisnamed = "changes were read under another name, because a table or schema was renamed"

// TableNames lets the decoder and the Tracker tell each other of renames. It implements
// pgoutput.Names.
//
// The server names a table once, in a Relation message, and does not always send another after a
// rename. No version does for a partitioned table, and Postgres 14 and 15 do not for a schema.
// Reconnecting is no cure, because any change from before the rename brings the old name back. So a
// name from the catalog replaces those of all earlier messages.
//
// The catalog is only polled, and misses a rename that is soon undone. So a later message whose
// name differs from the catalog's raises a doubt, and so does each new name in the catalog. The
// stream's position does not pass a doubt until a poll has saved the gaps that it may stand for.
type TableNames struct {
	mu      sync.Mutex
	history map[uint32][]naming // by OID, the oldest first
	due     doubts              // the running poll settles these
	later   doubts              // raised after that poll began, so its inventory may be too old
}

// naming is the name that the catalog had for a table just before an LSN. The name is "" if the
// table was dropped.
type naming struct {
	name  string
	since pglogrepl.LSN
}

// doubt is a name under which changes of a table may have been read.
type doubt struct {
	oid  uint32
	name string
}

// doubts is a set of doubts about the changes that commit at or after an LSN.
type doubts struct {
	all  map[doubt]bool
	from pglogrepl.LSN // 0 if there are none
}

func (ds *doubts) add(d doubt, from pglogrepl.LSN) {
	if ds.all == nil {
		ds.all = map[doubt]bool{}
		ds.from = from
	}
	ds.all[d] = true
	ds.from = min(ds.from, from)
}

// NameAt implements pgoutput.Names.
func (n *TableNames) NameAt(oid uint32, sent string, sentAt, commit pglogrepl.LSN) string {
	n.mu.Lock()
	defer n.mu.Unlock()

	history := n.history[oid]
	for i, known := range slices.Backward(history) {
		switch {
		case known.since > commit:
			continue // the gap of that rename includes this change
		case known.since > sentAt:
			return cmp.Or(known.name, sent)
		case known.name != sent && sentAt == commit && i == len(history)-1:
			n.later.add(doubt{oid, sent}, commit)
		}
		break
	}
	return sent
}

// PositionLimit returns the LSN that the stream's position must not pass yet.
func (n *TableNames) PositionLimit() pglogrepl.LSN {
	n.mu.Lock()
	defer n.mu.Unlock()

	const none = math.MaxUint64
	return min(cmp.Or(n.due.from, none), cmp.Or(n.later.from, none))
}

// load takes the names in the list of captured tables for those at the start of the stream.
func (n *TableNames) load(covered []source.Coverage) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.history = make(map[uint32][]naming, len(covered))
	for _, c := range covered {
		if c.Until == "" {
			n.history[parseOIDFromCapturedTableID(c.ID)] = []naming{{name: c.Table}}
		}
	}
}

// beginPoll must be called before a poll reads the inventory. It reports whether the poll has
// doubts to settle.
func (n *TableNames) beginPoll() bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	for d := range n.later.all {
		n.due.add(d, n.later.from)
	}
	n.later = doubts{}
	return len(n.due.all) > 0
}

// learn gives the decoder the names of an inventory, which was read before the LSN since. It
// returns the doubts that the inventory does not dispel. Their gaps must end at an LSN that is read
// afterwards. Call settle once they are saved.
func (n *TableNames) learn(inv *tableInventory, since pglogrepl.LSN) []doubt {
	n.mu.Lock()
	defer n.mu.Unlock()

	current := make(map[uint32]string, len(inv.entries))
	for _, e := range inv.entries {
		current[e.OID] = e.Name
		if was := n.latest(e.OID); was != e.Name {
			n.due.add(doubt{e.OID, was}, since)
		}
	}
	for oid := range n.history {
		if was := n.latest(oid); was != current[oid] {
			n.due.add(doubt{oid, was}, since)
		}
	}

	open := slicesx.Filter(slices.Collect(maps.Keys(n.due.all)), func(d doubt) bool { return d.name != current[d.oid] })
	for _, d := range open {
		n.history[d.oid] = append(n.history[d.oid], naming{current[d.oid], since})
	}
	return open
}

func (n *TableNames) latest(oid uint32) string {
	if history := n.history[oid]; len(history) > 0 {
		return history[len(history)-1].name
	}
	return ""
}

// settle lets the position pass the doubts that learn has returned. It also forgets the names that
// only changes before the LSN read would need.
func (n *TableNames) settle(read pglogrepl.LSN) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.due = doubts{}

	for oid, history := range n.history {
		for len(history) > 1 && history[1].since <= read {
			history = history[1:]
		}

		n.history[oid] = history
		if len(history) == 1 && history[0].name == "" {
			delete(n.history, oid)
		}
	}
}

// requireGapsOfDoubted makes sure that a doubted table gets a gap when its capture starts, even if
// it was empty: its first rows may have been read under the other name.
func requireGapsOfDoubted(awaiting map[string]*tableAwaitingCapture, open []doubt) {
	doubted := oidsOf(open)
	for membership, c := range awaiting {
		if doubted[parseOIDFromCapturedTableID(membership)] {
			c.empty = false
		}
	}
}

func oidsOf(open []doubt) map[uint32]bool {
	return slicesx.Set(slicesx.Map(open, func(d doubt) uint32 { return d.oid }))
}

// appendGapsForDoubts appends a gap for each captured table whose changes may have been read under
// another name, or whose name may have been given to the changes of another table. It omits the
// tables whose entries differ between two lists of captured tables: those get a gap anyway.
func (g gapFinder) appendGapsForDoubts(ctx context.Context, conn *pgx.Conn, gaps []source.Gap, open []doubt, before, after []source.Coverage) (_ []source.Gap, err error) {
	oids := oidsOf(open)
	names := slicesx.Set(slicesx.Map(open, func(d doubt) string { return d.name }))
	unchanged := slicesx.Set(before)

	for _, c := range after {
		doubted := oids[parseOIDFromCapturedTableID(c.ID)] || names[c.Table]
		if !doubted || !unchanged[c] || c.Until != "" {
			continue
		}

		if gaps, err = g.appendGapToEndOfWAL(ctx, conn, gaps, c, causeMisnamed); err != nil {
			return nil, err
		}
	}
	return gaps, nil
}
