package opensearch_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestCheckDecimals_WarnsIfJSONFieldWithDecimalsIsMappedAsInteger(t *testing.T) {
	tier.Set(t, tier.Integration)
	const first, second = `{"price":1,"data":{"kg":1,"sizes":[{"cm":2}],"count":1,"ratio":0.5}}`,
		`{"price":1.5,"data":{"kg":2.5,"sizes":[{"cm":2.5}],"count":2.0,"ratio":1.5}}`
	reports := func(e indexFixture, when string, want ...string) {
		t.Helper()
		found, err := e.CheckTruncatedDecimals(t.Context(), [][]byte{[]byte(first), nil, []byte(second)})
		must(t, err)
		var got []string
		for _, f := range found {
			got = append(got, strings.Split(f.What, `"`)[1])
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}

	e := open(t, "").withTypedColumns(t, "")
	reports(e, "before the first index", "data.kg", "data.sizes.cm")
	if left := e.rawRequest(t, "GET", "ALIAS-*", ""); left != "{}" {
		t.Errorf("got %s, want no temporary index left", left)
	}

	// This is the fix that the finding prints.
	mapped := e.withTypedColumns(t, `{"mappings": {"properties": {"data.kg": {"type": "double"}}}}`)
	reports(mapped, "with a mapping", "data.sizes.cm")
	mapped.createAndServe(t, "1", first, second)
	reports(mapped, "in the live index", "data.sizes.cm")
	mapped.requireCount(t, "ALIAS", `{"range": {"data.kg": {"gt": 2.2}}}`, 1)

	e.createAndServe(t, "2", second)
	reports(e, "after a fraction came first")
}
