package documents_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// allKeys lists the keys in pages of two.
func allKeys(t *testing.T, d source.Documents) string {
	t.Helper()
	var all []string
	for after := ""; ; {
		keys, next, err := d.Keys(t.Context(), after, 2)
		must(t, err)
		all = append(all, keys...)
		after = next
		if next == "" {
			return strings.Join(all, " ")
		}
	}
}

func TestLoad_UnionQueryYieldsDocumentsOnlyForKeysInConfiguredTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		const both = "SELECT id FROM t UNION ALL SELECT id FROM pages"
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)",
			"CREATE TABLE pages (id int PRIMARY KEY)", "INSERT INTO pages VALUES (2)", "CREATE VIEW v AS "+both)

		for _, sql := range []string{
			both, "SELECT id FROM v", "SELECT id FROM v t", "SELECT id FROM (" + both + ") t",
			"WITH t AS (SELECT id FROM v) SELECT id FROM t", "(" + both + ") ORDER BY id",
			"SELECT id FROM (SELECT id FROM v GROUP BY id) t",
		} {
			checkDocuments(t, db.documents(t, "t", sql), "2", "none", "1", `{"id":1}`, "3", "none")
			if t.Failed() {
				t.Fatalf("got wrong documents for %s", sql)
			}
		}

		checkDocuments(t, db.documents(t, "t", "SELECT id FROM pages t"), "2", "none")
	})
}

func TestDocumentKeys_IncludeRowsOfChildTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (4)")
	early := db.documents(t, "t", "")
	checkDocuments(t, early, "2", "none")

	db.run(t, "CREATE TABLE child () INHERITS (t)", "CREATE TABLE grandchild () INHERITS (child)",
		"INSERT INTO child VALUES (2), (5)", "INSERT INTO grandchild VALUES (3)", "CREATE VIEW v AS SELECT * FROM t")
	for _, d := range []source.Documents{early, db.documents(t, "t", ""), db.documents(t, "t", "SELECT id FROM v")} {
		if got := allKeys(t, d); got != "1 2 3 4 5" {
			t.Errorf("got the keys %s, want 1 to 5", got)
		}
		checkDocuments(t, d, "1", `{"id":1}`, "3", `{"id":3}`)
	}

	only := db.documents(t, "t", "SELECT id FROM ONLY t UNION SELECT 3")
	if got := allKeys(t, only); got != "1 4" {
		t.Errorf("with ONLY: got the keys %s, want 1 and 4", got)
	}
	checkDocuments(t, only, "1", `{"id":1}`, "3", "none")
}

func TestKeysOnly_FindsRowsWithoutRunningQuery(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id varchar(10) PRIMARY KEY, shown int)",
			"INSERT INTO t VALUES ('bob', 1), ('eve', 0)")
		d := db.documents(t, "t", "SELECT id, shown FROM t WHERE shown = 1")

		checkDocuments(t, d.KeysOnly(), "bob", `{"id":"bob"}`, "eve", `{"id":"eve"}`,
			"Bob", "none", "bob ", "none", "ann", "none")
		checkDocuments(t, d, "bob", `{"id":"bob","shown":1}`, "eve", "none")
	})
}

func TestKeysOnly_ReadsCloseIntegersAsRange(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		const products = 4096
		db.createShop(t, products)
		db.run(t, "DELETE FROM products WHERE id % 500 = 0",
			"CREATE TABLE codes (id varchar(9) PRIMARY KEY)", "INSERT INTO codes SELECT concat(id, '') FROM products")

		for table, format := range map[string]string{"products": `{"id":N}`, "codes": `{"id":"N"}`} {
			expected := []string{"01", "none", "x", "none", "-3", "none", "9223372036854775807", "none"}
			for id := products + 10; id >= 0; id -= 2 {
				want := strings.Replace(format, "N", strconv.Itoa(id), 1)
				if id%500 == 0 || id >= products {
					want = "none"
				}
				expected = append(expected, strconv.Itoa(id), want)
			}

			l := db.loader(t, route.Encoding{})
			probe := l.NewDocumentReader(source.Query{Table: db.table(table)}).KeysOnly()
			checkDocuments(t, probe, expected...)

			before := db.handlerCalls(t, l, "Handler_read_key")
			checkDocuments(t, probe, expected...)
			searches := db.handlerCalls(t, l, "Handler_read_key") - before
			if table == "products" && searches > products/10 {
				t.Errorf("got %d searches of the index for %d keys, want a few", searches, len(expected)/2)
			}
		}
	})
}
