package source_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestCommonType_HoldsBothExactly(t *testing.T) {
	tests := []struct{ a, b, want string }{
		{"numeric(10,2)", "numeric(10,2)", "numeric(10,2)"},
		{"numeric(10,2)", "numeric(10,4)", "numeric"},
		{"integer", "bigint", "bigint"},
		{"json", "jsonb", "jsonb"},
		{"character varying(5)", "character varying(9)", "character varying"},
		{"character(5)", "character(9)", "text"},
		{"uuid", "integer", "text"},
	}

	for _, tt := range tests {
		if got := source.CommonType(tt.a, tt.b); got != tt.want {
			t.Errorf("%s and %s: got %s, want %s", tt.a, tt.b, got, tt.want)
		}
		if got := source.CommonType(tt.b, tt.a); got != tt.want {
			t.Errorf("%s and %s: got %s, want %s", tt.b, tt.a, got, tt.want)
		}
	}
}
