package record_test

import (
	"encoding/json"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestDiffersOnlyInOrder_IgnoresOrderAndNothingElse(t *testing.T) {
	for pair, want := range map[[2]string]bool{
		{`["a","b"]`, `["b", "a"]`}:                              true,
		{`[{"n":1,"t":[1,2]},null]`, `[null,{"t":[2,1],"n":1}]`}: true,
		{`"red, dark blue"`, `"dark blue, red"`}:                 true,
		{`["a","a","b"]`, `["a","b","b"]`}:                       false,
		{`{"a":1,"b":2}`, `{"a":2,"b":1}`}:                       false,
		{`"2020-01-02"`, `"2020-02-01"`}:                         false,
		{`"a b"`, `"a  b"`}:                                      false,
		{`[1]`, `["1"]`}:                                         false,
		{`9007199254740993`, `9007199254740992`}:                 false,
		{`null`, ``}:                                             false,
	} {
		a, b := map[string]json.RawMessage{"f": []byte(pair[0])}, map[string]json.RawMessage{"f": []byte(pair[1])}
		if got := record.DiffersOnlyInOrder(a, b, []string{"f"}); got != want {
			t.Errorf("%s and %s: got %v, want %v", pair[0], pair[1], got, want)
		}
	}
}
