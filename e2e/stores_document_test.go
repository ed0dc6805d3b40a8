package e2e_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// stagingReceiver saves a document for each product in the table staged, as the manual describes.
func stagingReceiver(t *testing.T, db *sourceDB) http.HandlerFunc {
	var mu sync.Mutex
	return func(_ http.ResponseWriter, r *http.Request) {
		var body struct {
			Write []struct {
				ID       string
				Version  int64
				Document *struct{ Name string }
			}
		}
		noError(t, json.NewDecoder(r.Body).Decode(&body))

		mu.Lock()
		defer mu.Unlock()
		for _, w := range body.Write {
			doc := "NULL"
			if w.Document != nil {
				doc = fmt.Sprintf(`'{%q: [1.5]}'`, w.Document.Name)
			}
			db.exec(fmt.Sprintf("UPDATE staged SET doc = %s, version = %d WHERE id = %s AND version <= %[2]d",
				doc, w.Version, w.ID))
		}
	}
}

func TestStore_CopiesDocumentsThatReceiverHasStaged(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := start(t)
			prefix := devtest.Topic(t) + ":"

			db.exec(`CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT);
				INSERT INTO products VALUES (1, 'cup'), (2, 'pot'), (3, 'draft');
				CREATE TABLE staged (id BIGINT PRIMARY KEY, version BIGINT DEFAULT 0, doc JSON);
				INSERT INTO staged (id) SELECT id FROM products`)

			app := httptest.NewServer(stagingReceiver(t, db))
			t.Cleanup(app.Close)
			cache := goredis.NewClient(&goredis.Options{Addr: devtest.Redis(t).Addr()})
			t.Cleanup(func() { noError(t, cache.Close()) })

			s := newSandbox(t, raceBuild, "embedded", db.pipeline("- match: "+db.schema+".*"))
			s.write(t, s.text(t)+fmt.Sprintf(`stores:
- {name: render, table: %[1]s.products, query: "SELECT id, name FROM products WHERE name <> 'draft'", http: {url: %[2]q}}
- {name: copy, table: %[1]s.staged, query: "SELECT * FROM staged WHERE doc IS NOT NULL", document: doc, redis: {url: %[3]q, prefix: %[4]q}}
`, db.schema, app.URL, devtest.Redis(t).URL(), prefix))
			s.start(t)

			checkCache := func(want string) {
				t.Helper()
				for _, store := range []string{"render", "copy"} {
					s.mustRun(t, "store", "wait", store, "--strict", "--timeout", "3m")
				}
				if got := fmt.Sprint(cache.MGet(t.Context(), prefix+"1", prefix+"2", prefix+"3").Val()); got != want {
					t.Errorf("got %s, want %s", got, want)
				}
			}
			checkOutput := func(want string, command ...string) {
				t.Helper()
				if out, errs, _ := s.command(t, command...); !strings.Contains(oneLine(out+errs), want) {
					t.Errorf("%s: got %s%s, want %q", command, out, errs, want)
				}
			}

			checkCache(`[{"cup":[1.5]} {"pot":[1.5]} <nil>]`)
			db.exec("DELETE FROM products WHERE id = 1; " +
				"UPDATE products SET name = CASE id WHEN 2 THEN 'draft' ELSE 'mug' END")
			checkCache(`[<nil> <nil> {"mug":[1.5]}]`)
			checkOutput("lack these columns of the query: version", "check")

			db.exec("INSERT INTO staged VALUES (4, 0, '[1]')")
			checkOutput(`rejected documents, such as ["4"]`, "store", "wait", "copy")
			checkOutput("column doc is not a JSON object", "store", "list")

			s.write(t, strings.Replace(s.text(t), "document: doc", "document: dok", 1))
			checkOutput(`document names the column "dok"`, "check")
		})
	}
}
