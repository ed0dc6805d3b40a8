package server

import (
	"strings"
	"testing"
)

func sessionReturning(rows ...[]string) *Session {
	c := &Session{}
	c.SupplyRows("sql", rows)
	return c
}

func TestQuery_FillsFieldsInOrder(t *testing.T) {
	type name struct{ Schema, Table string }
	type row struct {
		Name  name
		Rows  int64
		Valid bool
	}

	for columns, want := range map[string]row{
		"shop,orders,4294967295,1":  {name{"shop", "orders"}, 4294967295, true},
		"shop,orders,-1,YES,ignore": {name{"shop", "orders"}, -1, true},
		",,7,ON":                    {Rows: 7, Valid: true},
		",,0,NO":                    {},
		",,,":                       {},
	} {
		got, err := QueryRow[row](t.Context(), sessionReturning(strings.Split(columns, ",")), "asking", "sql")
		if err != nil || got != want {
			t.Errorf("%s: got %+v and %v, want %+v", columns, got, err, want)
		}
	}
}

func TestQuery_RefusesTooFewColumns(t *testing.T) {
	_, err := Query[struct{ A, B, C string }](t.Context(), sessionReturning([]string{"a", "b"}), "asking", "sql")
	if want := "asking: the server returned too few columns"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
