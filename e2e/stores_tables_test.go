package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A UNION's second table needs a store of its own. An inheriting table does not.
func TestStores_KeepIndexInSyncWithUnionQueryAndPostgresTableInheritance(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	s := newSearchFixture(t)
	execute(t, s.database, `CREATE TABLE articles (id int PRIMARY KEY, title text);
		CREATE TABLE old_articles (PRIMARY KEY (id)) INHERITS (articles);
		CREATE TABLE pages (id int PRIMARY KEY, title text);
		INSERT INTO articles VALUES (1, 'a'); INSERT INTO old_articles VALUES (2, 'b'), (3, 'c');
		INSERT INTO pages VALUES (11, 'p'), (12, 'q')`)

	const union = "SELECT id, title FROM articles UNION ALL SELECT id, title FROM pages"
	settings := filepath.Join(s.dir, "shared.json")
	if err := os.WriteFile(settings, fmt.Appendf(nil, `{"aliases": {%q: {}}}`, s.search.alias), 0o600); err != nil {
		t.Fatal(err)
	}

	store := func(table, query string) string {
		return fmt.Sprintf("- {name: %s, table: public.%[1]s, query: %q, opensearch: {url: %q, "+
			"index: %s_%[1]s, settings: %[5]s}}\n",
			table, query, s.search.url, s.search.alias, settings)
	}
	s.write(t, s.baseConfig+"stores:\n"+store("articles", union)+store("pages", "SELECT id, title FROM pages"))
	s.node = s.start(t)
	s.awaitFollowing(t)
	s.awaitEqual(union)

	const warning = "does not come from public.articles"
	s.awaitStores(t, "a warning for articles only", func(stores []api.Store) bool {
		return strings.Contains(fmt.Sprint(stores[0].Warnings), warning) &&
			!strings.Contains(fmt.Sprint(stores[1].Warnings), "UNION")
	})
	checkContains(t, "check", s.mustRun(t, "check"), "S17", warning)

	execute(t, s.database, "UPDATE pages SET title = 'r' WHERE id = 12", "UPDATE articles SET title = 'd' WHERE id = 2",
		"DELETE FROM articles WHERE id = 3", "INSERT INTO old_articles VALUES (4, 'e')")
	s.mustRun(t, "store", "wait", "articles")
	s.awaitEqual(union)

	all, err := (searchIndex{s.search.url, s.search.alias + "_articles"}).all(t.Context())
	if err != nil || len(all) != 3 {
		t.Errorf("got the articles %v and %v, want 1, 2 and 4", all, err)
	}

	execute(t, s.database, "TRUNCATE ONLY articles")
	s.awaitEqual(union)
	s.mustRun(t, "store", "rebuild", "pages")
	s.awaitStores(t, "no reindex", func(stores []api.Store) bool { return stores[1].Loading == nil })
	s.awaitEqual(union)
}
