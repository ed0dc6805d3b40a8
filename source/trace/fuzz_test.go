package trace_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

// fakeCatalog is a catalog in which every name is a table with testColumns. A real server would
// reject most of the fuzzer's queries.
type fakeCatalog struct{}

func (fakeCatalog) Relation(_ context.Context, path []string) (*trace.Relation, error) {
	name := path[len(path)-1]
	r := &trace.Relation{
		Name:     "public." + name,
		SQL:      trace.Dialect{}.Quote(name),
		Identity: []string{"id"},
		WholeRow: name != "k",
	}
	for _, column := range testColumns {
		r.Columns = append(r.Columns, trace.Column{Name: column, Type: "int", Family: "integer", Exact: column != "v", Instant: column == "z"})
	}
	return r, nil
}

func (fakeCatalog) Function(_ context.Context, name *sqltree.Token) (trace.Function, error) {
	return trace.Function{Aggregate: name.Is("min", "max", "sum", "count"), SetReturning: name.Is("unnest")}, nil
}

func (fakeCatalog) MayReturnInstant(context.Context, string) (bool, error) { return false, nil }

func (fakeCatalog) Explain(context.Context, *source.Lookup) ([]trace.Access, error) {
	return []trace.Access{{Alias: "t3", Scanned: 1e6}, {Alias: "t4", Scanned: 1e6}}, nil
}

func analyzeAny(t *testing.T, sql string, mysql bool) *source.Trace {
	tr, err := trace.Analyze(t.Context(), fakeCatalog{}, trace.Input{
		Dialect: trace.Dialect{Syntax: sqltree.Syntax{MySQL: mysql}}, Table: "public.r", Key: []string{"id"}, SQL: sql,
		Plan: []trace.Access{{Alias: "a", Scanned: 1e6}},
	})
	must(t, err)
	if !slices.ContainsFunc(tr.Tables, func(d source.Dependency) bool { return d.Table == "public.r" }) {
		t.Errorf("%s: got a trace without the root table, want it included", sql)
	}
	return tr
}

func FuzzAnalyze(f *testing.F) {
	for _, c := range ruleCases {
		sql, _, _ := strings.Cut(c.sql, "|")
		f.Add(sql, false)
		f.Add(sql, true)
	}
	f.Fuzz(func(t *testing.T, sql string, mysql bool) { analyzeAny(t, sql, mysql) })
}

// The fuzzer's byte mutations rarely get past the parser, so this test mutates whole words.
func TestAnalyze_MutatedQueriesDoNotPanic(t *testing.T) {
	t.Parallel()
	g := &generator{Rand: rand.New(rand.NewPCG(*seed, 1)), kind: pg}
	for range 25 * *queries {
		sql := g.query()
		if g.chance(50) {
			sql, _, _ = strings.Cut(ruleCases[g.IntN(len(ruleCases))].sql, "|")
		}
		words := strings.Fields(strings.NewReplacer("(", " ( ", ")", " ) ", ",", " , ").Replace(sql))

		for range 1 + g.IntN(2) {
			if at := g.IntN(len(words)); words[at] != "(" && words[at] != ")" {
				words[at] = g.pick("", "", "()", "*", g.pick(words...), words[at]+" "+g.pick(words...))
			}
		}

		analyzeAny(t, strings.Join(words, " "), g.chance(50))
	}
}

func TestAnalyze_GivesUpOnNestedCTEsThatExpandExponentially(t *testing.T) {
	t.Parallel()
	ctes := []string{"WITH w AS (SELECT id FROM a)"}
	for name := "w"; len(name) < 50; name += "w" {
		ctes = append(ctes, name+"w AS (SELECT l.id FROM "+name+" l JOIN "+name+" r USING (id))")
	}

	sql := strings.Join(ctes, ", ") + " SELECT id FROM " + strings.Repeat("w", 50)
	if tr := analyzeAny(t, sql, false); untraced(tr) != "a r" || len(tr.Volatile) != 1 {
		t.Errorf("got the untraced tables %q, want all%s", untraced(tr), describe(tr))
	}
}
