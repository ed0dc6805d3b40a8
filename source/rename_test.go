package source

import (
	"slices"
	"testing"
	"time"
)

func TestPruneDroppedTables_KeepsOldNameAsLongAsNewOne(t *testing.T) {
	longAgo := time.Now().Add(-30 * 24 * time.Hour).Unix()
	covered := []Coverage{
		{Table: "goods"},
		{Table: "items", DropTime: longAgo, RenamedTo: "goods"},
		{Table: "orders", DropTime: longAgo, RenamedTo: "forgotten"},
		{Table: "users", DropTime: longAgo, RenamedTo: "unlisted", DropState: DropRenamed},
	}

	if got, want := TablesOf(PruneDroppedTables(covered, time.Now())), []string{"goods", "items", "users"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
