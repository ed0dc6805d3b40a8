package route_test

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

func TestMatch_ComparesSchemaAndTableSeparately(t *testing.T) {
	tests := []struct {
		pattern, table string
		want           bool
	}{
		{"public.products", "public.products", true},
		{"public.products", "public.Products", false},
		{"Public.products", "public.products", false},
		{"public.products", "public.products2", false},
		{"public.products", "public.product", false},
		{"public.*", "public.products", true},
		{"public.*", "shop.products", false},
		{"*.products", "shop.products", true},
		{"*.*", "shop.products", true},
		{"*.*", "products", false},
		{"pub*.p*s", "public.products", true},
		{"pub*.p*x", "public.products", false},
		{"public.a*b*c", "public.axbxbc", true},
		{"public.a**c", "public.abc", true},
		{"public.*_20??", "public.orders_2026", true},
		{"public.*_20??", "public.orders_206", false},
		{"public.?", "public.ü", true},
		{"public.?", "public.", false},
		{"public.[a-z]", "public.x", false},
		{"public.[a-z]", "public.[a-z]", true},
		{"public.*", `public."v1.orders"`, true},
		{"*.*", `public."v1.orders"`, true},
		{"public.v1?orders", `public."v1.orders"`, true},
		{"public.*", `"public.v1".orders`, false},
		{"*.orders", `"public.v1".orders`, true},
		{`public."v1.orders"`, `public."v1.orders"`, true},
		{"public.`v1.orders`", `public."v1.orders"`, true},
		{`public."v1.*"`, `public."v1.orders"`, true},
		{`public."v1.*"`, `public."v2.orders"`, false},
		{`public."v1.*"`, "public.v1", false},
		{`"public.v1".*`, `"public.v1".orders`, true},
		{`"public.v1".*`, `public."v1.orders"`, false},
		{`"public"."Order"`, "public.Order", true},
		// The quotes are part of the table's name, which such a rule has always matched.
		{`public."Order"`, `public."Order"`, true},
		{`public."Order"`, "public.order", false},
		{`public."Order`, `public."Order`, true},
	}

	for _, tt := range tests {
		r := router(t, route.Rule{Match: tt.pattern, Topic: "one"})
		if got := r.Captures(tt.table); got != tt.want {
			t.Errorf("%s matches %s: got %v, want %v", tt.pattern, tt.table, got, tt.want)
		}
	}
}

func TestMatch_RequiresExactNameForSystemSchemas(t *testing.T) {
	spares := []string{"mysql", "sys"}
	for pattern, want := range map[string]bool{
		"*.*": false, "my*.*": false, "mysq?.user": false, "*.user": false, "mysql.*": true, "mysql.user": true,
	} {
		if got := router(t, route.Rule{Match: pattern, Spares: spares}).Captures("mysql.user"); got != want {
			t.Errorf("%s matches mysql.user: got %v, want %v", pattern, got, want)
		}
	}

	r := router(t, route.Rule{Match: "*.*", Spares: spares},
		route.Rule{Match: "sys.*", Topic: "server", Spares: spares})
	if rule, ok := r.Rule("sys.sys_config"); !ok || rule.Topic != "server" {
		t.Errorf("got the rule %+v %v for a table behind a wildcard, want the one that names its schema", rule, ok)
	}
	if !r.Captures("shop.user") {
		t.Error("got shop.user not captured, want it captured")
	}
}

func TestValidateTablePattern_ExplainsWhyPatternIsInvalid(t *testing.T) {
	tests := map[string]string{
		"public.products":    "",
		"*.*":                "",
		"Ünï._odd name$":     "",
		"products":           "the pattern has no dot between the schema and the table",
		"":                   "the pattern has no dot between the schema and the table",
		".products":          "there is no schema before the dot",
		"public.":            "there is no table after the dot",
		"public.v1.orders":   "the pattern has more than one dot",
		`public."v1.orders"`: "",
		"`a.b`.`c.d`":        "",
		`public."v1".orders`: "the pattern has more than one dot",
		`public."v1.a" `:     "the pattern starts or ends with a space",
		" public.products":   "the pattern starts or ends with a space",
		"public.products\t ": "the pattern starts or ends with a space",
	}
	for pattern, want := range tests {
		got := ""
		if err := route.ValidateTablePattern(pattern); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", pattern, got, want)
		}
	}
}

func TestMatch_HandlesDotInTableName(t *testing.T) {
	r := router(t, route.Rule{Match: "public.`v1.orders`", Topic: "{schema}-{table}"}, route.Rule{Match: `"a.b".*`})
	topics, err := r.Topics([]string{`"a.b"."c.d"`, `a."b.c"`})
	if err != nil {
		t.Fatal(err)
	}

	want := []route.Topic{
		{Name: "c.d", Tables: []string{`"a.b"."c.d"`}, Truncates: true, OfWildcard: true},
		{Name: "public-v1.orders", Tables: []string{`public."v1.orders"`}, Truncates: true},
	}
	if !reflect.DeepEqual(topics, want) {
		t.Errorf("got %+v, want %+v", topics, want)
	}

	if missing := r.MissingNamedTables([]string{`public."v1.orders"`}); missing != nil {
		t.Errorf("got %q missing, want none", missing)
	}
	if got, want := r.MissingNamedTables(nil), []string{`public."v1.orders"`}; !slices.Equal(got, want) {
		t.Errorf("got %q missing, want %q", got, want)
	}
}

func TestPatternIncludes_DetectsShadowedRules(t *testing.T) {
	for _, c := range []struct {
		wide, narrow string
		want         bool
	}{
		{"public.*", "public.a", true},
		{"public.*", `public."a.b"`, true},
		{"public.a", `public."a"`, true},
		{`public."v1.*"`, "public.`v1.a`", true},
		{`public."v1.*"`, "public.v2", false},
		{"public.a", "public.*", false},
		{"*.*", `"a.b".c*`, true},
		{"public.a*", "public.a*", true},
		{"public.*", "*.a", false},
	} {
		if got := route.PatternIncludes(c.wide, c.narrow); got != c.want {
			t.Errorf("%s before %s: got %v, want %v", c.wide, c.narrow, got, c.want)
		}
	}
}

// FuzzMatch compares the matcher with an equivalent regular expression.
func FuzzMatch(f *testing.F) {
	f.Add("public.*", "public.products")
	f.Add("p?b*c.*_*_?", "public.a_b__c")
	f.Add("é*.?", "éa.\xff")
	f.Fuzz(func(t *testing.T, pattern, table string) {
		quoted := strings.ContainsAny(pattern+table, "\"`")
		if route.ValidateTablePattern(pattern) != nil || len(pattern) > 100 || len(table) > 1000 || quoted ||
			strings.Count(table, ".") > 1 {
			return // the expression below does not handle quotes
		}

		// An invalid UTF-8 byte counts as one character, which a regular expression cannot express.
		pattern, table = strings.ToValidUTF8(pattern, "?"), strings.ToValidUTF8(table, "x")
		same := regexp.QuoteMeta(pattern)
		same = strings.NewReplacer(`\*`, `[^.]*`, `\?`, `[^.]`).Replace(same)
		want := regexp.MustCompile(`(?s)\A` + same + `\z`).MatchString(table)

		got := router(t, route.Rule{Match: pattern, Topic: "one"}).Captures(table)
		if got != want {
			t.Errorf("%q matches %q: got %v, want %v", pattern, table, got, want)
		}
	})
}
