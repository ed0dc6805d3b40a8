package capture

import (
	"math"
	"slices"
	"testing"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync/source"
)

const namedOID = 7

// newTableNames returns the names of a stream that has captured one table as a.t.
func newTableNames() *TableNames {
	n := new(TableNames)
	n.load([]source.Coverage{{Table: "a.t", ID: publicationMembershipID('t', 1, namedOID, "1")}})
	return n
}

// inventoryWith returns an inventory that has the table under a name, or lacks it for "".
func inventoryWith(name string) *tableInventory {
	if name == "" {
		return &tableInventory{}
	}
	return &tableInventory{entries: []inventoryEntry{{OID: namedOID, Name: name}}}
}

func TestTableNames_GiveLaggingStreamTheNameOfItsTime(t *testing.T) {
	n := newTableNames()
	for _, known := range []naming{{"b.t", 100}, {"c.t", 200}, {"", 300}} {
		n.learn(inventoryWith(known.name), known.since)
		n.settle(0)
	}

	for commit, want := range map[pglogrepl.LSN]string{99: "a.t", 100: "b.t", 199: "b.t", 200: "c.t"} {
		if got := n.NameAt(namedOID, "a.t", 50, commit); got != want {
			t.Errorf("at %d: got %s, want %s", commit, got, want)
		}
	}
	if got := n.NameAt(namedOID, "x.t", 150, 150); got != "x.t" || n.PositionLimit() != math.MaxUint64 {
		t.Errorf("got %s and the limit %d, want the newer message's name, and no doubt about what a gap includes",
			got, n.PositionLimit())
	}

	n.settle(300)
	if len(n.history) > 0 {
		t.Errorf("got %v, want a dropped table forgotten once the stream has passed it", n.history)
	}
}

func TestTableNames_HoldPositionUntilLaterPollSettlesDoubt(t *testing.T) {
	for current, want := range map[string][]doubt{
		"a.t": {{namedOID, "b.t"}}, // the rename was undone
		"b.t": {{namedOID, "a.t"}},
	} {
		n := newTableNames()

		// This poll has read the catalog before the rename.
		n.beginPoll()
		n.NameAt(namedOID, "b.t", 100, 100)
		n.learn(inventoryWith("a.t"), 110)
		n.settle(0)

		if !n.beginPoll() {
			t.Errorf("%s: got no doubt for the next poll, want one", current)
		}
		if got := n.learn(inventoryWith(current), 200); !slices.Equal(got, want) {
			t.Errorf("%s: got the doubts %v, want %v", current, got, want)
		}
		if got := n.PositionLimit(); got != 100 {
			t.Errorf("%s: got the limit %d before the gap is saved, want 100", current, got)
		}

		n.settle(0)
		if got := n.NameAt(namedOID, "b.t", 100, 200); got != current || n.PositionLimit() != math.MaxUint64 {
			t.Errorf("got %s and the limit %d, want %s and none", got, n.PositionLimit(), current)
		}
	}
}
