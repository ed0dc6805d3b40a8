package source_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

func TestCoverage_KeepsDropBesideItsID(t *testing.T) {
	want := source.Drop{At: time.Unix(1_800_000_000, 0), State: source.DropDue, PrimaryKey: []string{"z", "", "a \"b\xff"}}
	c := source.Coverage{ID: "7"}.WithTableDropped(want.At, "1").WithDrop(want)

	if got := c.Drop(); !reflect.DeepEqual(got, want) || c.ID != "7" {
		t.Errorf("got %+v and the ID %s, want %+v and 7", got, c.ID, want)
	}
}

func TestPruneDroppedTables_KeepsThoseThatAwaitTruncate(t *testing.T) {
	now := time.Now()
	var covered []source.Coverage
	for i := range 2000 {
		old := source.Coverage{}.WithTableDropped(now.Add(-8*24*time.Hour+time.Duration(i)*time.Second), "1")
		covered = append(covered, old, old.WithDropState(source.DropOfMost))
	}

	if got := source.PruneDroppedTables(covered, now); len(got) != 2000 || !got[0].AwaitsTruncate() {
		t.Errorf("got %d entries, want the 2000 that await their truncate", len(got))
	}
}
