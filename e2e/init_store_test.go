package e2e_test

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestInit_ConfiguresStoreOverThreeTables(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE products (id bigint PRIMARY KEY, name text, category_id bigint)",
		"CREATE TABLE categories (id bigint PRIMARY KEY, name text, counter int)",
		"CREATE TABLE variants (id bigint PRIMARY KEY, product_id bigint, sku text)", "CREATE TABLE others (id int)",
		"CREATE VIEW listed AS SELECT * FROM products",
		"INSERT INTO products VALUES (1, 'teapot', 1); INSERT INTO categories VALUES (1, 'kitchen', 0); "+
			"INSERT INTO variants VALUES (1, 1, 'a'), (2, 1, 'b')")

	var tried atomic.Value
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		tried.Store(string(body))
	}))
	defer receiver.Close()

	s := &sandbox{binary: binary(t, raceBuild), dir: t.TempDir()}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")

	write := func(file, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(s.dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	read := func() string {
		t.Helper()
		text, err := os.ReadFile(s.file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}

	expectOutput := func(wantCode int, args []string, want ...string) string {
		t.Helper()
		out, errs, code := s.command(t, args...)
		if problem := missingText("what "+args[0]+" says", out+errs, want...); problem != "" || code != wantCode {
			t.Fatalf("got exit status %d, want %d: %s", code, wantCode, cmp.Or(problem, out+errs))
		}
		return out
	}

	const sql = "  -- costs ${price}\nSELECT p.id, p.name, c.name AS category,\n" +
		"\t(SELECT json_agg(sku ORDER BY id) FROM variants WHERE product_id = p.id) AS skus\n" +
		"FROM products p LEFT JOIN categories c ON c.id = p.category_id;\n"
	initialize := []string{
		"init", "--store", "http=" + receiver.URL, "--table", "products", "--query", "products.sql",
		"--database", url, "--brokers", devtest.Kafka(t).Brokers(), "--listen", devtest.FreeAddress(t),
	}
	check := []string{"check"}

	write("products.sql", strings.Replace(sql, "p.name", "p.nam", 1))
	expectOutput(1, initialize, "the config file was not written", "products.sql:2:14:", "column p.nam does not exist")

	write("products.sql", sql)
	expectOutput(1, append(slices.Clone(initialize), "--table", "listed"), "public.listed is a view")
	output := expectOutput(0, initialize,
		"will be updated whenever rows change in public.products, public.categories, public.variants",
		"kafkasync check")
	file := read()
	if strings.Contains(file, "tables:") || strings.Contains(file, "touches") {
		t.Fatalf("got rules, want none in\n%s", file)
	}
	expectOutput(0, check, "a change to public.variants triggers a reconciliation", "S07", "REPLICA IDENTITY FULL")

	for _, statement := range regexp.MustCompile(`(?m)^    ([A-Z].*;)$`).FindAllStringSubmatch(output, -1) {
		if strings.Count(oneLine(output), statement[1]) != 1 {
			t.Errorf("got %q more than once in\n%s", statement[1], output)
		}
		execute(t, url, statement[1])
	}

	checked := expectOutput(0, check, "accepts the sample document 1",
		"a change to public.variants updates only the affected documents")
	if regexp.MustCompile(`(?m)^(S\d+|P3[45]) +warning`).MatchString(checked) {
		t.Errorf("check after the statements of init: got a warning, want none:\n%s", checked)
	}
	checkContains(t, "the request", tried.Load().(string), `"try"`, `"category":"kitchen"`)

	expectOutput(0, initialize, "already has the store products")
	expectOutput(0, []string{"init", "--store", "http=" + receiver.URL, "--table", "products"},
		"was not changed", "Add to the stores section:", "name: products_2")
	expectOutput(1, []string{"init", "--store", "http=" + receiver.URL, "--table", "listed"}, "public.listed is a view")
	expectOutput(1, []string{"init", "--store", "http=" + receiver.URL, "--table", "nothing"},
		"there is no table public.nothing", "correct the store's table name")

	if read() != file {
		t.Errorf("got the config file\n%s\nwant init to leave it as\n%s", read(), file)
	}

	write("kafkasync.yaml",
		strings.Replace(file, "\nstores:", "    tables: [{match: public.variants, skip: true}]\nstores:", 1))
	expectOutput(0, []string{"init", "--store", "http=" + receiver.URL, "--table", "variants"},
		"add this as the first rule under tables:\n      - match: public.variants")

	for _, tt := range []struct {
		old, instead string
		code         int
		want         []string
	}{
		{"p.name", "p.nam", 1, []string{"S02", "products.sql:2:14:", "column p.nam does not exist"}},
		{
			"\nstores:",
			"    tables: [{match: public.categories, ignore: [name]}]\nstores:",
			0,
			[]string{"S06", "changes to public.categories are picked up by periodic reconciliation"},
		},
		{
			"p.name", "(SELECT max(id) FROM others)", 0,
			[]string{"a change to public.others triggers a reconciliation", "only a store's query reads this"},
		},
		{"table: public.products", "table: public.listed", 1, []string{"S02", "public.listed is a view"}},
		{"p.name", "random() AS luck", 0, []string{"a different document each time for the row 1", "S10"}},
		{
			"FROM products p", "FROM products p JOIN variants v ON v.product_id = p.id", 1,
			[]string{"S04", "the row 1 of public.products", "several rows"},
		},
		{
			"FROM products p", "FROM products p JOIN (SELECT 1) one ON p.id < 0", 0,
			[]string{"S04", "returns no documents", "check the WHERE"},
		},
		{"    table: public", "    tabel: public", 1, []string{"S01", "tabel"}},
		{"  token:", "  # token:", 1, []string{"S01", "http.token"}},
	} {
		write("kafkasync.yaml", strings.Replace(file, tt.old, tt.instead, 1))
		write("products.sql", strings.Replace(sql, tt.old, tt.instead, 1))
		expectOutput(tt.code, check, tt.want...)
	}
}

// insertTeapot is one row in each table of storeQuery.
const insertTeapot = "INSERT INTO categories VALUES (1, 'kitchen'); INSERT INTO products VALUES (1, 'teapot', 1, 1); " +
	"INSERT INTO variants VALUES (1, 1, 5)"

// newInitSandbox returns a directory that holds only storeQuery, in products.sql.
func newInitSandbox(t *testing.T, program string) *sandbox {
	t.Helper()
	s := &sandbox{binary: program, dir: t.TempDir(), http: devtest.FreeAddress(t)}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")
	if err := os.WriteFile(filepath.Join(s.dir, "products.sql"), []byte(storeQuery), 0o600); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestInit_RequiredSQLSufficesForUnprivilegedRole(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	url := devtest.Database(t)
	role := fmt.Sprint("newcomer", os.Getpid(), "_", lastID.Add(1))
	execute(t, url, "CREATE ROLE "+role+" LOGIN", storeSchema, insertTeapot)
	s := newInitSandbox(t, binary(t, raceBuild))
	receiver := newInitReceiver(t)

	output := s.mustRun(t, "init", "--store", "http="+receiver.url, "--table", "products", "--query", "products.sql",
		"--database", strings.Replace(url, "//postgres@", "//"+role+"@", 1),
		"--brokers", "embedded", "--listen", s.http)

	required, _, _ := strings.Cut(output, "  Optional:")
	for _, statement := range listedSQL(required) {
		execute(t, url, statement)
	}

	s.mustRun(t, "check")
	s.start(t)
	receiver.await(t, s, "teapot in kitchen by 1 for 5")

	execute(t, url, "INSERT INTO variants VALUES (2, 1, 2)")
	receiver.await(t, s, "teapot in kitchen by 1 for 7")
}
