package route_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

func TestRule_FirstMatchWins(t *testing.T) {
	r := router(t,
		route.Rule{Match: "public.schema_migrations", Skip: true},
		route.Rule{Match: "public.products", Topic: "wares"},
		route.Rule{Match: "public.*"},
		route.Rule{Match: "public.orders", Topic: "never-reached"},
	)
	tests := []struct {
		table, topic    string
		captured, known bool
	}{
		{"public.schema_migrations", "", false, true},
		{"public.products", "wares", true, true},
		{"public.orders", "{table}", true, true},
		{"shop.orders", "", false, false},
	}

	for _, tt := range tests {
		if got := r.Captures(tt.table); got != tt.captured {
			t.Errorf("%s: got captured %v, want %v", tt.table, got, tt.captured)
		}
		rule, known := r.Rule(tt.table)
		if known != tt.known || known && tt.captured && rule.Topic != tt.topic {
			t.Errorf("%s: got rule %+v, %v, want topic %s, %v", tt.table, rule, known, tt.topic, tt.known)
		}
	}
}

func TestMissingNamedTables_ReturnsAbsentTables(t *testing.T) {
	r := router(t,
		route.Rule{Match: "public.gone", Skip: true},
		route.Rule{Match: "public.prodcuts"},
		route.Rule{Match: "public.orders"},
		route.Rule{Match: "shop.*"},
	)
	got := r.MissingNamedTables([]string{"public.products", "public.orders"})
	if want := []string{"public.prodcuts"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestKey_DefaultsToPrimaryKey(t *testing.T) {
	r := router(t, route.Rule{Match: "public.a", Key: []string{"sku"}}, route.Rule{Match: "public.*"})
	primary := []string{"tenant", "id"}
	for table, want := range map[string][]string{"public.a": {"sku"}, "public.b": primary, "shop.c": primary} {
		if got := r.Key(table, primary); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", table, got, want)
		}
	}
}

func TestRouter_SelectsTableColumnsNeededForMessageKeyAndValue(t *testing.T) {
	all := []string{"title", "line", "tenant", "sku"}
	tests := []struct {
		name    string
		rule    route.Rule
		primary []string
		want    []string
		problem string
	}{
		{"primary key", route.Rule{}, []string{"tenant", "line"}, []string{"tenant", "line"}, ""},
		{"key instead of a primary key", route.Rule{Key: []string{"sku"}}, nil, []string{"sku"}, ""},
		{"key beside a primary key", route.Rule{Key: []string{"sku"}}, []string{"line"}, []string{"line", "sku"}, ""},
		{
			"payload",
			route.Rule{Payload: column("name=title", "line")},
			[]string{"tenant", "line"},
			[]string{"title", "line", "tenant"},
			"",
		},
		{"a column twice", route.Rule{Payload: column("line", "number=line")}, []string{"line"}, []string{"line"}, ""},
		{
			"no key",
			route.Rule{Payload: column("line")},
			nil, nil,
			"public.lines has no primary key, and its rule in the config file (match: public.*) specifies no key columns",
		},
		{
			"missing columns",
			route.Rule{Payload: column("line", "a=titel", "b=titel"), Key: []string{"SKU"}},
			nil, nil, `public.lines has no column "titel" or "SKU", which its table rule (match: public.*) refers to`,
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tt.rule.Match = "public.*"
			got, err := router(t, tt.rule).WantedColumns("public.lines", all, tt.primary)
			wantStop(t, err, tt.problem)
			if !slices.Equal(got, tt.want) {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}

func TestColumns_FailsForTableThatNoRuleMatches(t *testing.T) {
	_, err := router(t, route.Rule{Match: "public.a"}).WantedColumns("public.b", []string{"id"}, []string{"id"})
	if err == nil {
		t.Error("got no error, want one")
	}
}

// wantStop fails unless err is a Fault of class Stop that mentions what and has a fix. If what is
// "", err must be nil.
func wantStop(t *testing.T, err error, what string) {
	t.Helper()
	if what == "" {
		if err != nil {
			t.Errorf("got %v, want no error", err)
		}
		return
	}

	var fault *kafkasync.Fault
	if !errors.As(err, &fault) {
		t.Errorf("got %v, want the fault %q", err, what)
		return
	}
	if fault.What != what || fault.Class != kafkasync.Stop || fault.Fix == "" {
		t.Errorf("got %q of class %s with the fix %q, want %q of class stop with a fix",
			fault.What, fault.Class, fault.Fix, what)
	}
}
