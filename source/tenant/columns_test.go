package tenant

import "testing"

func TestCommonType_HoldsBothExactly(t *testing.T) {
	for _, c := range []struct{ a, b, want string }{
		{"numeric(10,2)", "numeric(10,2)", "numeric(10,2)"},
		{"numeric(10,2)", "numeric(10,4)", "numeric"},
		{"integer", "bigint", "bigint"},
		{"json", "jsonb", "jsonb"},
		{"character varying(5)", "character varying(9)", "character varying"},
		{"character(5)", "character(9)", "text"},
		{"uuid", "integer", "text"},
	} {
		if got, swapped := commonType(c.a, c.b), commonType(c.b, c.a); got != c.want || swapped != c.want {
			t.Errorf("%s and %s: got %s and %s, want %s", c.a, c.b, got, swapped, c.want)
		}
	}
}
