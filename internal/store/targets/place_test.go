package targets_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// Stored records keep their place, so each form that a release has written must stay readable.
func TestPlace_IsReadAsEveryReleaseStoredIt(t *testing.T) {
	tests := []struct {
		place       string
		wantLocated string
		wantTable   string
	}{
		{place: "index products", wantLocated: "index products-7"},
		{place: "index products (products_*)", wantLocated: "index products_7"},
		{place: "index (products)", wantLocated: "index (products)-7"},
		{place: "table search.products", wantTable: "search.products"},
		{place: "redis index products:"},
		{place: "redstream redstream:stream:products"},
		{place: "http"},
		{place: ""},
	}

	for _, tt := range tests {
		if got := targets.Locate(tt.place, "7"); got != tt.wantLocated {
			t.Errorf("Locate(%q): got %q, want %q", tt.place, got, tt.wantLocated)
		}

		table, isTable := targets.TableAt(tt.place)
		if isTable != (tt.wantTable != "") || isTable && table != tt.wantTable {
			t.Errorf("TableAt(%q): got %q and %t, want %q", tt.place, table, isTable, tt.wantTable)
		}
	}
}
