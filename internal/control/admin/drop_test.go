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
	want := []string{"SELECT pg_drop_replication_slot('kafkasync_shop');", `DROP PUBLICATION IF EXISTS "kafkasync_shop";`}
	if got := database.DropSlotAndPublicationSQL("shop", at); len(got) != 3 || !reflect.DeepEqual(got[:2], want) || !strings.HasPrefix(got[2], "SELECT slot_name") {
		t.Errorf("got %q, want %q, and a query for a slot of another name", got, want)
	}
	// The config file has since switched the pipeline to MySQL.
	m := supervisor.Pipeline{Name: "shop", Slotless: true}
	if got, err := buildLeftoverCleanupSQL(t.Context(), &m, at); err != nil || len(got) != 3 || !reflect.DeepEqual(got[:2], want) {
		t.Errorf("got %q, %v, want %q also of a pipeline that reads another kind of database now", got, err, want)
	}
	if got := database.DropSlotAndPublicationSQL("shop", "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23"); got != nil {
		t.Errorf("got %q of a MySQL, want nothing", got)
	}
}
