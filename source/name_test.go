package source_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestFullName_QuotesNamesWithDots(t *testing.T) {
	for want, parts := range map[string][2]string{
		"public.products":          {"public", "products"},
		`public."v1.orders"`:       {"public", "v1.orders"},
		`"public.v1".orders`:       {"public.v1", "orders"},
		`"a.b"."c.d"`:              {"a.b", "c.d"},
		`"a.b"."say ""c"""`:        {"a.b", `say "c"`},
		`"""x"."a.b"`:              {`"x`, "a.b"},
		`public."x"`:               {"public", `"x"`}, // without a dot as it is
		`public."."`:               {"public", "."},
		`public."a"".""b"`:         {"public", `a"."b`},
		`größe.Ünï odd`:            {"größe", "Ünï odd"},
		`"public.v1"."""orders"""`: {"public.v1", `"orders"`},
		"\"`shop\".\"a.b\"":        {"`shop", "a.b"},
	} {
		if got := source.FullName(parts[0], parts[1]); got != want {
			t.Errorf("%q: got %s, want %s", parts, got, want)
		}
		if schema, table := source.SplitName(want); schema != parts[0] || table != parts[1] {
			t.Errorf("%s: got %q and %q, want %q", want, schema, table, parts)
		}
	}

	// Names typed without the quotes that they need.
	if schema, table := source.SplitName("public.v1.orders"); schema != "public" || table != "v1.orders" {
		t.Errorf("got %q and %q, want public and v1.orders", schema, table)
	}
}

func TestParseName_AcceptsQuotesAndBackticks(t *testing.T) {
	for text, want := range map[string]string{
		"public.orders":          "public|orders",
		`public."Order"`:         "public|Order",
		`"public"."v1.orders"`:   "public|v1.orders",
		"`shop`.`v1.orders`":     "shop|v1.orders",
		"shop.`say ``a.b```":     "shop|say `a.b`",
		`"a""b".c`:               `a"b|c`,
		`public.6"_pipes`:        `public|6"_pipes`,
		"public.v1.orders":       "",
		`public."v1.orders`:      "",
		`public."v1".orders`:     "",
		`public."v1.orders"_old`: "",
		`public.""`:              "",
		"orders":                 "",
		".orders":                "",
		"public.":                "",
		"":                       "",
	} {
		got := ""
		if schema, table, ok := source.ParseName(text); ok {
			got = schema + "|" + table
		}

		if got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func FuzzFullName(f *testing.F) {
	f.Add("public", "v1.orders")
	f.Add(`"`, `"."`)
	f.Add("`a", "b.`")

	f.Fuzz(func(t *testing.T, schema, table string) {
		if schema == "" || table == "" {
			return // no database has such a name
		}
		name := source.FullName(schema, table)
		if s, n := source.SplitName(name); s != schema || n != table {
			t.Errorf("%s: got %q and %q, want %q and %q", name, s, n, schema, table)
		}
	})
}
