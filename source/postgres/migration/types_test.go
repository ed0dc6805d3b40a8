package migration

import (
	"testing"

	"github.com/kafkasync/kafkasync/source/definition"
)

func TestConvert_OnlyWiderTypeKeepsText(t *testing.T) {
	cases := []struct {
		from, to string
		keeps    bool
	}{
		{"character varying(20)", "character varying(50)", true},
		{"character varying(20)", "text", true},
		{"text", "character varying", true},
		{"text", "citext", true},
		{"numeric(8,2)", "numeric(12,2)", true},
		{"numeric(8,2)", "numeric", true},
		{"timestamp(3) with time zone", "timestamp with time zone", true},
		{"timestamp without time zone", "timestamp(6) without time zone", true},
		{"time with time zone", "time(6) with time zone", true},
		{"interval", "interval(6)", true},
		{"bit varying(8)", "bit varying(16)", true},

		{"character varying(50)", "character varying(20)", false},
		{"text", "character varying(20)", false},
		{"character(2)", "character(3)", false},
		{"character(2)[]", "character(3)[]", false},
		{"numeric(8,2)", "numeric(12,4)", false},
		{"numeric", "numeric(12,2)", false},
		{"timestamp without time zone", "timestamp with time zone", false},
		{"timestamp without time zone", "timestamp(5) without time zone", false},
		{"cidr", "inet", false},
	}

	for _, c := range cases {
		if got := convert(c.from, c.to) == definition.KeepsText; got != c.keeps {
			t.Errorf("%s to %s: got the text kept: %t, want %t", c.from, c.to, got, c.keeps)
		}
	}
}
