package source_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

func TestDrop_SurvivesInIDOfEntry(t *testing.T) {
	const formerID = `t16411.16385@742["a b"]`
	want := source.Drop{At: time.Unix(1_800_000_000, 0), State: source.DropDue, PrimaryKey: []string{"z", `a b.c?&["@`}}
	c := source.Coverage{ID: formerID}.WithTableDropped(want.At, "1").WithDrop(want)

	if got := c.Drop(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if mark, ok := strings.CutSuffix(c.ID, " "+formerID); !ok || strings.ContainsAny(mark, ".[ ") {
		t.Errorf("got the ID %s, want the former one after a mark without its separators", c.ID)
	}
	if got, want := c.WithDropState(source.DropSettled).ID, "dropped@1800000000 "+formerID; got != want {
		t.Errorf("got the settled ID %s, want %s", got, want)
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
