package query

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const shopProducts = 1000

// shopSQL creates a shop in a schema. The ordinary plan scans its small tables, categories and
// tags, whose rows are stored against the order of their indexes. Only the last product has two
// tags of one rank.
const shopSQL = `CREATE SCHEMA IF NOT EXISTS %[1]s; SET search_path = %[1]s;
	CREATE TABLE categories (id int PRIMARY KEY, name text);
	CREATE TABLE tags (id int PRIMARY KEY, name text, rank int, weight float8, category int);
	CREATE TABLE products (id int PRIMARY KEY, category int);
	CREATE TABLE variants (id int PRIMARY KEY, product int, sku text);
	INSERT INTO categories SELECT n, '%[1]s' || n FROM generate_series(50, 0, -1) n;
	INSERT INTO tags SELECT n, 't' || n, least(n, 29), n / 10.0, n / 3 FROM generate_series(30, 0, -1) n;
	INSERT INTO products SELECT n, CASE n WHEN 999 THEN 10 ELSE n %% 9 END FROM generate_series(0, 999) n;
	INSERT INTO variants SELECT n, n / 3, 's' || n FROM generate_series(0, 2999) n;
	INSERT INTO tags VALUES (31, 't31', 29, 0, 10);
	CREATE INDEX ON variants (product);
	CREATE INDEX ON tags (category, id);
	CREATE VIEW tag_lists AS SELECT c.id, ARRAY(SELECT t.name FROM tags t WHERE t.category = c.id) AS names FROM categories c;
	CREATE AGGREGATE glue (text) (sfunc = textcat, stype = text, initcond = '');
	CREATE FUNCTION tag_names(int) RETURNS text STABLE LANGUAGE sql
		AS $$ SELECT string_agg(name, ',') FROM %[1]s.tags WHERE category = $1 $$;
	ANALYZE categories, tags, products, variants; RESET search_path`

func newShopLoader(t *testing.T, schemas ...string) *documents.Loader[*documentConn] {
	t.Helper()
	return newShopLoaderAt(t, devtest.Database(t), schemas...)
}

func newShopLoaderAt(t *testing.T, url string, schemas ...string) *documents.Loader[*documentConn] {
	t.Helper()
	var statements []string
	for _, schema := range schemas {
		statements = append(statements, fmt.Sprintf(shopSQL, schema))
	}

	router, err := route.New("shop", []route.Rule{{Match: "*.products"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	db := &Database{Dialer: &server.Dialer{Settings: pgtest.ConnectTo(t, url, statements...).Config()}, Selector: router}
	l := db.NewLoader(documents.NoCheckpoint)
	t.Cleanup(func() { l.Close(context.Background()) })
	return l
}

// runForAllProducts returns the text of each document.
func runForAllProducts(ctx context.Context, s documents.Statement) ([]string, error) {
	keys := make([]documents.Key, shopProducts)
	for n := range keys {
		keys[n] = documents.Key{{Kind: source.Int, Bytes: []byte(strconv.Itoa(n))}}
	}

	texts := make([]string, len(keys))
	return texts, s.Run(ctx, keys, nil, func(n int, fields []source.Field) {
		for _, f := range fields {
			texts[n] += string(f.Value.Bytes) + " "
		}
	})
}

const tags = " FROM tags t WHERE t.category = p.category"

func TestIndexPlan_IsOfferedOnlyIfNoDocumentCanDiffer(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()

	wantIndexPlans(t, newShopLoader(t, "public"), map[string]bool{
		"1":                     true,
		"tag_names(p.category)": true, // the function keeps its plan
		"(SELECT json_agg(v.sku) FROM variants v WHERE v.product = p.id)":           true, // both plans use the index
		"(SELECT t.name FROM tags t WHERE t.id = p.category)":                       true,
		"(SELECT count(*) + max(t.rank)" + tags + ")":                               true,
		"(SELECT array_agg(DISTINCT t.name)" + tags + ")":                           true,
		"(SELECT json_agg(t.* ORDER BY t.rank, t.id DESC)" + tags + ")":             true,
		"(SELECT string_agg(upper(t.name), ',' ORDER BY t.name)" + tags + ")":       true,
		"(SELECT t.name" + tags + " ORDER BY t.rank, t.id LIMIT 1)":                 true,
		"ARRAY(SELECT t.name" + tags + " ORDER BY t.name)":                          true,
		"(SELECT json_agg(t.name)" + tags + ")":                                     false,
		"(SELECT json_agg(t.name ORDER BY t.rank)" + tags + ")":                     false,
		"(SELECT json_agg(t.name ORDER BY t.id / 2)" + tags + ")":                   false,
		"(SELECT glue(t.name)" + tags + ")":                                         false,
		"(SELECT sum(t.weight)" + tags + ")":                                        false,
		"(SELECT t.name" + tags + " LIMIT 1)":                                       false,
		"(SELECT t.name" + tags + " ORDER BY t.rank LIMIT 1)":                       false,
		"(SELECT DISTINCT ON (t.category) t.name" + tags + ")":                      false,
		"ARRAY(SELECT t.name" + tags + ")":                                          false,
		"(SELECT l.names FROM tag_lists l WHERE l.id = p.category)":                 false,
		"(WITH m AS MATERIALIZED (SELECT t.name" + tags + ") TABLE m LIMIT 1)":      false,
		"(SELECT max(x) FROM (SELECT t.id * row_number() OVER () x" + tags + ") r)": false,

		"(SELECT coalesce(json_agg(t.name::varchar(9) ORDER BY t.id) FILTER (WHERE t.rank IN (1, 2) AND NOT t.id > 5), '[]')" + tags + ")": true,
	})
}

func TestIndexPlan_RespectsAggregatesThatAreSyntax(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	url := devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, "18"))

	wantIndexPlans(t, newShopLoaderAt(t, url, "public"), map[string]bool{
		"(SELECT JSON_ARRAYAGG(t.name ORDER BY t.rank, t.id)" + tags + ")": true,
		"(SELECT JSON_ARRAYAGG(t.name ORDER BY t.rank)" + tags + ")":       false,
		"(SELECT JSON_OBJECTAGG(t.name: t.rank)" + tags + ")":              false,
		"(SELECT JSON_ARRAY(count(*), JSON_ARRAYAGG(t.name))" + tags + ")": false,
		"JSON_ARRAY(SELECT t.name" + tags + ")":                            false,
	})
}

func TestRowOrder_TakesUnknownCallForSensitiveAggregate(t *testing.T) {
	o := rowOrder{scalars: []string{"upper"}}

	for output, want := range map[string]bool{
		"upper(max(t.name))":      true,
		"COALESCE(count(*), 0)":   true,
		"upper(NOVELAGG(t.name))": false,
		`JSON_ARRAYAGG(t.name ORDER BY t."position" RETURNING json)`: false,
	} {
		if got := o.aggregatesIgnoreOrder(planNode{"Output": output}); got != want {
			t.Errorf("%s: got the order ignored: %t, want %t", output, got, want)
		}
	}
}

// wantIndexPlans checks for which fields the index plan is offered, and that it then returns the
// same documents.
func wantIndexPlans(t *testing.T, l *documents.Loader[*documentConn], offered map[string]bool) {
	t.Helper()

	for field, want := range offered {
		q := source.Query{
			Table: "public.products",
			SQL:   "SELECT p.id, c.name, " + field + " AS field FROM products p LEFT JOIN categories c ON c.id = p.category",
		}

		err := l.WithConn(t.Context(), func(ctx context.Context, c *documentConn) error {
			ordinary, err := c.prepareStatement(ctx, q)
			if err != nil {
				return err
			}

			indexed, err := ordinary.WithIndexPlan(ctx)
			if err != nil || (indexed != nil) != want {
				t.Errorf("%s: got an index plan: %t, want %t", field, indexed != nil, want)
			}
			if indexed == nil {
				return err
			}

			got, err := runForAllProducts(ctx, indexed)
			if err != nil {
				return err
			}
			expected, err := runForAllProducts(ctx, ordinary)
			if !slices.Equal(got, expected) {
				t.Errorf("%s: got documents such as %s, want such as %s", field, got[shopProducts-1], expected[shopProducts-1])
			}
			return err
		})
		if err != nil {
			t.Errorf("%s: %v", field, err)
		}
	}
}

func tenantQuery(schema string) source.Query {
	return source.Query{
		Table: schema + ".products",
		SQL:   fmt.Sprintf("SELECT p.id, c.name FROM %[1]s.products p LEFT JOIN %[1]s.categories c ON c.id = p.category", schema),
		Shape: "products",
	}
}

func TestIndexPlan_ScansNoTableOfAnyTenant(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()

	err := newShopLoader(t, "a", "b").WithConn(t.Context(), func(ctx context.Context, c *documentConn) error {
		lender, err := c.prepareStatement(ctx, tenantQuery("a"))
		if err != nil {
			return err
		}
		lent, err := lender.Lend(tenantQuery("b"))
		if err != nil {
			return err
		}

		for i, ordinary := range []documents.Replanner{lender, lent.(documents.Replanner), lender} {
			schema := []string{"a", "b", "a"}[i]
			indexed, err := ordinary.WithIndexPlan(ctx)
			if indexed == nil {
				return fmt.Errorf("got no index plan for %s: %w", schema, err)
			}

			// The ordinary plan comes last, to show that the settings have not stayed.
			for plan, want := range []int{0, 0, shopProducts} {
				s := []documents.Statement{indexed, indexed.WithTimeout(documents.Timeout), ordinary}[plan]
				texts, scans := runAndCountScans(t, c, s, schema+".categories")
				if scans != want || texts[1] != "1 "+schema+"1 " {
					t.Errorf("tenant %s, plan %d: got %d scans and the document %q, want %d scans",
						schema, plan, scans, texts[1], want)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func runAndCountScans(t *testing.T, c *documentConn, s documents.Statement, table string) (texts []string, scans int) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	// The server resets its counters only between transactions.
	tx, err := c.conn.Begin(t.Context())
	must(err)
	defer func() { must(tx.Rollback(t.Context())) }()

	const scansSQL = "SELECT pg_stat_get_xact_numscans($1::text::regclass) - $2"
	must(tx.QueryRow(t.Context(), scansSQL, table, 0).Scan(&scans))
	texts, err = runForAllProducts(t.Context(), s)
	must(err)
	must(tx.QueryRow(t.Context(), scansSQL, table, scans).Scan(&scans))
	return texts, scans
}

func TestLoader_MovesBulkWorkToIndexPlan(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	l := newShopLoader(t, "public")

	keys := make([]string, shopProducts)
	for n := range keys {
		keys[n] = strconv.Itoa(n)
	}

	// A stall can decide one trial, so each attempt has a new reader.
	devtest.Eventually(t, time.Minute, func() string {
		d := l.NewDocumentReader(tenantQuery("public"))
		runs := func() string {
			if err := d.Load(t.Context(), keys, func(int, []source.Field, error) error { return nil }); err != nil {
				t.Fatal(err)
			}

			const runsSQL = `SELECT concat_ws(' ', sum(generic_plans) FILTER (WHERE name ~ '^documents_[0-9a-f]+$'),
				current_setting('statement_timeout'))
				FROM pg_prepared_statements`
			ordinaryRuns, err := l.QueryValue(t.Context(), runsSQL)
			if err != nil || !strings.HasSuffix(ordinaryRuns, " 5s") {
				t.Fatalf("got %q and %v, want the session's timeout", ordinaryRuns, err)
			}
			return ordinaryRuns
		}

		if afterTrial := runs(); runs() != afterTrial {
			return "the load after a trial has run the ordinary plan"
		}
		return ""
	})
}
