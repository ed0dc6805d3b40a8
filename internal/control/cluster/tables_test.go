package cluster

import "testing"

func TestTables_StringAbbreviatesLongList(t *testing.T) {
	for want, c := range map[string]Tables{
		"":                                    {},
		"t of pipeline p":                     {"p": {"t"}},
		"t of pipeline p and u of pipeline q": {"q": {"u"}, "p": {"t"}},
		"1 of pipeline p, 2 of pipeline p, 3 of pipeline p, 4 of pipeline p, 5 of pipeline p and 2 more": {"p": {"1", "2", "3", "4", "5", "6", "7"}},
	} {
		if got := c.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
