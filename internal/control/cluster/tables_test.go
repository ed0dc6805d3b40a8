package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestTables_StringAbbreviatesLongList(t *testing.T) {
	for want, c := range map[string]Tables{
		"":                                    {},
		"t of pipeline p":                     {"p": {"t"}},
		"t of pipeline p and u of pipeline q": {"q": {"u"}, "p": {"t"}},
		"1 of pipeline p, 2 of pipeline p, 3 of pipeline p, 4 of pipeline p, 5 of pipeline p and 2 more": {
			"p": {"1", "2", "3", "4", "5", "6", "7"},
		},
	} {
		if got := c.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestUncapturedTableFault_SuspectsTypoOnlyWithoutKnownCause(t *testing.T) {
	covered := []source.Coverage{{Table: "public.products"}}
	problems := map[string]error{"public.products2": errors.New("a transaction is open")}
	for table, known := range map[string]bool{"public.products2": true, "public.products3": false} {
		got := UncapturedTableFault("not published", table, covered, problems)
		if strings.Contains(got.What, "a transaction is open") != known ||
			strings.Contains(got.Fix, "did you mean") == known {
			t.Errorf("%s: got %v, want a cause instead of another name: %t", table, got, known)
		}
	}
}
