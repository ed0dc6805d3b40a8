package tenant

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

func queryOf(sql string) source.Query {
	tenants := &source.Tenants{Match: "t_*", Except: []string{"t_shared"}}
	return source.Query{Table: "t_*.products", SQL: sql, Tenants: tenants}
}

func parsePostgresTemplate(t *testing.T, sql string) *template {
	t.Helper()

	parsed, err := parseTemplate(queryOf(sql), sqltree.Syntax{})
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

// In these queries, @ marks each place where the tenant's schema belongs.
func TestTemplate_QualifiesEveryTableOfTheTenant(t *testing.T) {
	for _, marked := range []string{
		"SELECT products.id FROM @products JOIN @categories c ON c.id = products.category_id",
		"SELECT p.id FROM @products p, public.currencies u, t_shared.units",
		"SELECT id, (SELECT count(*) FROM @variants v WHERE v.id IN (SELECT id FROM @stock)) FROM @products",
		"SELECT id FROM @products WHERE EXISTS (SELECT 1 FROM @tags) ORDER BY (SELECT 1 FROM @ranks)",
		"SELECT id FROM (@products LEFT JOIN (SELECT * FROM @a UNION ALL SELECT * FROM @b) x ON x.id = (SELECT 1 FROM @c))",
		"SELECT id FROM @products p, LATERAL (SELECT * FROM @variants) v",
		"WITH cheap AS (SELECT * FROM @products) SELECT id FROM cheap",
		"WITH products AS (SELECT * FROM @products) SELECT id FROM products",
		"WITH a AS (SELECT * FROM @b), b AS (SELECT * FROM a) SELECT id FROM b",
		"WITH RECURSIVE tree AS (SELECT id FROM @products UNION SELECT id FROM tree) SELECT id FROM tree",
		"SELECT id, (WITH tags AS (SELECT 1) SELECT 1 FROM tags), (SELECT 1 FROM @tags) FROM @products",
		"SELECT id, 'FROM products', extract(year FROM created) /* FROM tags */ FROM @products -- JOIN tags",
		"SELECT id, a IS DISTINCT FROM b FROM\n\t@products",
	} {
		for syntax, schema := range map[sqltree.Syntax]string{{}: " \"t_\"\"`\".", {MySQL: true}: " `t_\"```."} {
			parsed, err := parseTemplate(queryOf(strings.ReplaceAll(marked, "@", "")), syntax)
			if err != nil {
				t.Errorf("%s: %v", marked, err)
				continue
			}

			want := strings.ReplaceAll(marked, "@", schema)
			if got := parsed.forTenant("t_\"`", "shape").SQL; got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		}
	}
}

func TestTemplate_ListsOwnAndSharedTables(t *testing.T) {
	parsed := parsePostgresTemplate(t, `SELECT 1 FROM Tags, ONLY "Tags", tags t, public.units`)

	if want := []string{"products", "tags", "Tags"}; !slices.Equal(parsed.own, want) {
		t.Errorf("got the own tables %q, want %q", parsed.own, want)
	}
	if want := []string{"public.units"}; !slices.Equal(parsed.shared, want) {
		t.Errorf("got the shared tables %q, want %q", parsed.shared, want)
	}
}

func TestTemplate_RefusesWhatItCannotQualify(t *testing.T) {
	for sql, want := range map[string]string{
		"SELECT id FROM t_a.products":                               "names the tenant t_a",
		"SELECT id, (SELECT 1 FROM shop.t_a.tags) FROM products":    "names the tenant t_a",
		"SELECT id FROM products WHERE id IN (1 + SELECT 1 FROM a)": "must understand",
		"SELECT id FROM products WHERE (id":                         "must understand",
	} {
		_, err := parseTemplate(queryOf(sql), sqltree.Syntax{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", sql, err, want)
		}
	}
}

func TestLookup_IsRewrittenForAnotherTenant(t *testing.T) {
	const sql = `SELECT id FROM "t_a"."products"`
	lookup := source.Lookup{SQL: sql, ShortSQL: sql, Types: []string{"t_a.color", "int4"}}

	general := parsePostgresTemplate(t, "").generalizeLookup(lookup, "t_a")
	got := Lookup(&general, `t_"b`)

	if want := `SELECT id FROM "t_""b"."products"`; got.SQL != want || got.ShortSQL != want {
		t.Errorf("got %s and the short form %s, want %s for both", got.SQL, got.ShortSQL, want)
	}
	if want := []string{`"t_""b".color`, "int4"}; !slices.Equal(got.Types, want) {
		t.Errorf("got the types %q, want %q", got.Types, want)
	}
}

func TestTemplate_ReplacesCurrentSchema(t *testing.T) {
	const others = `'current_schema', p.current_schema AS current_schema`
	parsed := parsePostgresTemplate(t, `SELECT CURRENT_SCHEMA, (pg_catalog.current_schema ( )), `+others+` FROM products p`)

	const call = `(SELECT E'\U00000074\U00000027'::name AS "current_schema")`
	const want = `SELECT ` + call + `, (` + call + `), ` + others + ` FROM  "t'".products p`
	if got := parsed.forTenant("t'", "shape").SQL; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
