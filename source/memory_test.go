package source

import (
	"fmt"
	"testing"
	"time"
)

func TestPruneDroppedTables_RemovesEntriesAfterOneWeek(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	before := Coverage{Table: "public.items", ID: `t16411.16385@7["id"]`, Since: "5"}

	gone := before.WithTableDropped(now, "9")
	if at := gone.Drop().At; !gone.IsDropped() || !at.Equal(now) || gone.Until != "9" {
		t.Fatalf("got %+v, dropped at %v, want it left out from 9 on, and dropped at %v", gone, at, now)
	}
	if before.IsDropped() {
		t.Error("got a drop time for a captured table, want none")
	}

	if again := gone.WithTableDropped(now.Add(time.Hour), "12"); again != gone {
		t.Errorf("got %+v for a table that was dropped before, want %+v", again, gone)
	}

	for after, want := range map[time.Duration]int{6 * 24 * time.Hour: 2, 8 * 24 * time.Hour: 1} {
		if got := PruneDroppedTables([]Coverage{before, gone}, now.Add(after)); len(got) != want {
			t.Errorf("after %v: got %+v, want %d tables", after, got, want)
		}
	}
}

func TestPruneDroppedTables_KeepsNewestThousand(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	covered := []Coverage{{Table: "items", ID: "t1"}}
	for i := range 1500 {
		scratch := Coverage{Table: fmt.Sprint("scratch", i), ID: "t2"}
		covered = append(covered, scratch.WithTableDropped(now.Add(time.Duration(i)*time.Second), "9"))
	}

	kept := PruneDroppedTables(covered, now.Add(time.Hour))
	if len(kept) != 1001 || kept[0].Table != "items" || kept[1].Table != "scratch500" {
		t.Errorf("got %d tables, first %s and %s, want the covered one and the last 1000 that were dropped",
			len(kept), kept[0].Table, kept[1].Table)
	}
}
