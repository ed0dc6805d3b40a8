package capture

import "testing"

func TestPrimaryKeyHistory_ForgetsTableOnceItsWALIsConfirmed(t *testing.T) {
	const kept, dropped, returns = 1, 2, 3
	var h primaryKeyHistory
	for _, oid := range []uint32{kept, dropped, returns} {
		h.setCurrentKey(oid, []string{"id"})
	}

	h.forgetAllBut(map[uint32]bool{kept: true}, 100, 50)
	h.forgetAllBut(map[uint32]bool{kept: true, returns: true}, 200, 99)
	if len(h.byTable) != 3 {
		t.Fatalf("got %v while the WAL may have rows of each table, want three keys", h.byTable)
	}

	h.forgetAllBut(map[uint32]bool{kept: true}, 300, 100)
	if h.newestMatchingKey(dropped, nil) != nil || len(h.byTable) != 2 {
		t.Errorf("got %v, want the keys of the tables %d and %d", h.byTable, kept, returns)
	}
}
