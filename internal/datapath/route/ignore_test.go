package route_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

func TestIgnoredColumns_KeyPayloadAndJoinColumnsAreNeverIgnored(t *testing.T) {
	ignore := []string{"id", "sku", "name", "category_id", "updated_at"}
	r, err := route.New("shop", []route.Rule{
		{Match: "public.categories"},
		{
			Match: "public.products", Key: []string{"sku"}, Payload: []route.Column{{Name: "title", Source: "name"}},
			Ignore: ignore,
			Touches: []route.TouchRule{{
				Table:   "public.categories",
				Columns: []route.Column{{Name: "id", Source: "category_id"}},
			}},
		},
		{Match: "public.*", Ignore: ignore},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	for table, want := range map[string][]string{
		"public.categories": nil, "public.products": {"updated_at"},
		"public.others": {"sku", "name", "category_id", "updated_at"}, "other.table": nil,
	} {
		if got := r.IgnoredColumns(table, []string{"id"}); !slices.Equal(got, want) {
			t.Errorf("%s: got %v ignored, want %v", table, got, want)
		}
	}
}
