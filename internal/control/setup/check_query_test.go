package setup_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/setup"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/query"
)

func TestMain(m *testing.M) { devtest.Main(m) }

const taggedSchema = `CREATE TABLE products (id INT PRIMARY KEY); INSERT INTO products VALUES (1);
	CREATE TABLE tags (id INT PRIMARY KEY, product_id INT, name VARCHAR(20)); INSERT INTO tags VALUES (2, 1, 'a"'), (3, 1, NULL), (1, 1, 'z');`

// checkExpression returns the findings of check and the document, for a store whose field v is an
// expression over the tags t of a product.
func checkExpression(t *testing.T, source, table, expression string) ([]setup.Finding, string) {
	t.Helper()
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer receiver.Close()

	dir := t.TempDir()
	text := fmt.Sprintf(`{data_dir: %q, http: {listen: %q, token: t}, kafka: embedded, pipelines: [{name: p, source: {%s}}],
stores: [{name: s, table: %s, query: %q, http: {url: %q}}]}`, dir, devtest.FreeAddress(t), source, table,
		"SELECT p.id, (SELECT "+expression+" FROM tags t WHERE t.product_id = p.id) AS v FROM products p", receiver.URL)
	file := filepath.Join(dir, "kafkasync.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	cfg, err := config.Load(file)
	if err != nil {
		t.Fatal(err)
	}

	found, err := setup.Check(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	preview, err := worker.Preview(t.Context(), cfg, "s", "1")
	if err != nil {
		t.Fatalf("%s: %v", expression, err)
	}
	return found, strings.ReplaceAll(string(preview.Query), " ", "")
}

// fixOf returns the fix of the first finding with an ID that has one.
func fixOf(t *testing.T, found []setup.Finding, id string) string {
	t.Helper()
	at := slices.IndexFunc(found, func(f setup.Finding) bool { return f.ID == id && f.Fix != "" })
	if at < 0 {
		return ""
	}
	if found[at].Severity == kafkasync.SeverityError {
		t.Errorf("got %+v, want no error", found[at])
	}
	return found[at].Fix
}

func requireOrderAdviceWorks(t *testing.T, source, table, aggregate string) {
	t.Helper()
	found, _ := checkExpression(t, source, table, aggregate)
	_, fix, ok := strings.Cut(fixOf(t, found, "S04"), "as in ")
	if !ok {
		t.Fatalf("got %+v, want a warning of the order", found)
	}

	found, document := checkExpression(t, source, table, fix)
	if fixOf(t, found, "S04") != "" || !strings.Contains(document, `"v":["z","a\"",null]`) {
		t.Errorf("with %s: got %s and %+v, want the ordered names and no warning", fix, document, found)
	}
}

func TestCheck_AdviceOnQueryWorksOnPostgres(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	url := devtest.Database(t)
	if err := devtest.Postgres(t).Exec(t.Context(), path.Base(url), taggedSchema); err != nil {
		t.Fatal(err)
	}
	source := fmt.Sprintf("postgres: {url: %q}", strings.Replace(url, "postgres:", "postgresql+psycopg:", 1)+"?pool=5")
	requireOrderAdviceWorks(t, source, "public.products", "json_agg(t.name)")
}

func TestCheck_AdviceOnQueryWorksOnMySQLAndMariaDB(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	for _, server := range []*devstack.MySQL{devtest.MySQL(t), devtest.MariaDB(t)} {
		name := devtest.DatabaseOnMySQL(t, server)
		if err := server.Exec(t.Context(), name, taggedSchema); err != nil {
			t.Fatal(err)
		}
		source := fmt.Sprintf(`%s: {url: "jdbc:mysql://%s/%s?user=root&useUnicode=true"}`,
			server.Flavour(), server.Addr(), name)
		requireOrderAdviceWorks(t, source, "products", "JSON_ARRAYAGG(t.name)")

		const point = "POINT(MAX(t.id), 4)"
		geoJSON := query.AsGeoJSON("column", server.Flavour())
		found, _ := checkExpression(t, source, "products", point)
		if !strings.Contains(fixOf(t, found, "S22"), geoJSON) {
			t.Errorf("%s: got %+v, want the advice to select GeoJSON", server.Flavour(), found)
		}
		found, document := checkExpression(t, source, "products", strings.Replace(geoJSON, "column", point, 1))
		if fixOf(t, found, "S22") != "" || !strings.Contains(document, `"v":{"type":"Point","coordinates":[3`) {
			t.Errorf("%s: got %s and %+v, want nested GeoJSON", server.Flavour(), document, found)
		}
	}
}

func TestInit_WarnsOfGeometryWhenAddingStore(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	server := devtest.MariaDB(t)
	name := devtest.DatabaseOnMySQL(t, server)
	if err := server.Exec(t.Context(), name, "CREATE TABLE places (id INT PRIMARY KEY, spot POINT)"); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "kafkasync.yaml")
	text := fmt.Sprintf(`{kafka: embedded, pipelines: [{name: p, source: {mariadb: {url: "mysql://root@%s/%s"}}, tables: [{match: "%[2]s.*"}]}]}`,
		server.Addr(), name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	i := setup.Init{File: file, Store: "opensearch=http://" + devtest.FreeAddress(t), Table: "places"}
	result, err := i.Run(t.Context())
	if err != nil || !strings.Contains(fixOf(t, result.Problems, "S22"), "ST_AsGeoJSON") {
		t.Errorf("got %+v and %v, want the advice to select GeoJSON", result, err)
	}
}

func TestCheck_WarnsOfRedisPrefixesThatCollideForTheirKeys(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	url := devtest.Database(t)
	prefix := devtest.Topic(t)
	const schema = "CREATE TABLE numbered (id bigint PRIMARY KEY); CREATE TABLE random (id uuid PRIMARY KEY); " +
		"CREATE TABLE named (id text PRIMARY KEY)"
	if err := devtest.Postgres(t).Exec(t.Context(), path.Base(url), schema); err != nil {
		t.Fatal(err)
	}

	text := fmt.Appendf(nil, "data_dir: %q\nhttp: {listen: %q, token: t}\nkafka: embedded\n"+
		"pipelines: [{name: p, source: {postgres: {url: %q}}}]\nstores:\n",
		t.TempDir(), devtest.FreeAddress(t), url)
	for _, table := range []string{"numbered", "random", "named"} {
		for name, rest := range map[string]string{"": "", "_1": "1", "_tags": "tags:"} {
			text = fmt.Appendf(
				text, "- {name: %s%s, table: public.%[1]s, redis: {url: %[3]q, prefix: '%[4]s:%[1]s:%[5]s'}}\n",
				table, name, devtest.Redis(t).URL(), prefix, rest)
		}
	}
	cfg, err := config.Parse("f", text, nil)
	if err != nil {
		t.Fatal(err)
	}

	found, err := setup.Check(t.Context(), cfg)
	var got []string
	for _, f := range found {
		_, stores, ok := strings.Cut(f.What, "the stores ")
		if ok && f.ID == "S19" && f.Severity == kafkasync.SeverityWarning {
			stores, _, _ = strings.Cut(stores, " overlap")
			got = append(got, stores)
		}
	}

	want := []string{"numbered and numbered_1", "random and random_1", "named, named_1 and named_tags"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}
