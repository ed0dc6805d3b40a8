package admin

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestCheckBackfillIDs_RefusesSeveralTables(t *testing.T) {
	cmd := api.StartBackfill{Table: "public.*", IDs: []string{"1"}}
	err := checkBackfillIDs(cmd, []string{"public.products", "public.orders"})
	if err == nil || !strings.Contains(err.Error(), "public.* matches 2") {
		t.Errorf("got %v, want a refusal", err)
	}
}
