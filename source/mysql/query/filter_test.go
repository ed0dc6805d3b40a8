package query

import (
	"strconv"
	"strings"
	"testing"
)

func TestKeyFilter_LetsKeysShareTerms(t *testing.T) {
	f := keyFilter{columns: []string{"a", "b"}, values: [][]string{{"1", "2", "3", "1"}, {"7", "7", "7", "8"}}}
	if got, want := f.conditionSQL(), "b=7 AND a IN (1,2,3) OR b=8 AND a IN (1)"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := f.listSQL(), "(1,7),(2,7),(3,7),(1,8)"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	f = keyFilter{columns: f.columns, values: [][]string{{"1", "1"}, {"7", "7"}}, repeated: true}
	if got, want := f.conditionSQL(), "b IN (7,7) AND a IN (1,1)"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestKeyFilter_GroupsManyTerms(t *testing.T) {
	var values []string
	for n := range 1000 {
		values = append(values, strconv.Itoa(n))
	}

	f := keyFilter{columns: []string{"a", "b"}, values: [][]string{values, values}}
	if got := strings.Count(f.conditionSQL(), "> 0 AND ("); got != termsPerGroup {
		t.Errorf("got %d groups, want %d", got, termsPerGroup)
	}
}
