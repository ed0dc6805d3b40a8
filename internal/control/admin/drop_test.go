package admin

import (
	"reflect"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
)

func TestDropPipeline_ReturnsSQLToDropLeftoverSlot(t *testing.T) {
	const at = "7380012345678901234:1:0/16B3748"
	got := database.DropSlotAndPublicationSQL("shop", at)
	if len(got) != 2 || !strings.Contains(got[0], "WHERE database = current_database()") ||
		strings.Contains(got[0], "drop") {
		t.Fatalf("got %q, want first a query for the slots of one database", got)
	}

	// The name is a guess, so pasting the lines must drop nothing.
	const drop = `: SELECT pg_drop_replication_slot('kafkasync_shop'); DROP PUBLICATION IF EXISTS "kafkasync_shop";`
	if !strings.HasPrefix(got[1], "-- if ") || !strings.HasSuffix(got[1], drop) {
		t.Errorf("got %q, want a comment that ends with %q", got[1], drop)
	}

	// The config file has since switched the pipeline to MySQL.
	m := supervisor.Pipeline{Name: "shop", Slotless: true}
	if left, err := buildLeftoverCleanupSQL(t.Context(), &m, at); err != nil || !reflect.DeepEqual(left, got) {
		t.Errorf("got %q, %v, want %q also of a pipeline that reads another kind of database now", left, err, got)
	}

	if got := database.DropSlotAndPublicationSQL("shop", "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23"); got != nil {
		t.Errorf("got %q for MySQL, want nothing", got)
	}
}
