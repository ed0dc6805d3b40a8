package e2e_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// waitFixture acts as an application's test suite that writes or migrates, waits, and then
// searches.
type waitFixture struct {
	*storeFixture

	db      *sourceDB
	r       *rand.Rand
	queries map[string]string // by store
	cache   *goredis.Client
	index   searchIndex
}

const (
	waitProducts = "CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(20), category_id BIGINT); " +
		"CREATE INDEX of_category ON products (category_id)"
	waitVariants = "CREATE TABLE variants (id BIGINT PRIMARY KEY, product_id BIGINT, price INT); " +
		"CREATE INDEX of_product ON variants (product_id)"
)

func newWaitFixture(t *testing.T, db *sourceDB, flags ...string) *waitFixture {
	w := &waitFixture{db: db, r: rand.New(rand.NewPCG(tier.Seed(t), 47))}

	joined := "SELECT p.id, CONCAT(p.name, ' in ', c.name) AS text " +
		"FROM products p JOIN categories c ON c.id = p.category_id"
	w.queries = map[string]string{
		"traced": joined,
		"index":  joined,
		// With the default replica identity, Postgres does not log the product of a deleted
		// variant.
		"children": "SELECT p.id, CONCAT(p.name, (SELECT COUNT(*) FROM variants v WHERE v.product_id = p.id)) " +
			"AS text FROM products p",
		"star": "SELECT * FROM notes",
		"view": "SELECT id, text FROM listed",
		"reconciled": "SELECT id, CONCAT(name, (SELECT MAX(name) FROM categories WHERE id <= 50)) " +
			"AS text FROM products",
		"unlogged": "SELECT p.id, CONCAT('n', (SELECT stars FROM ratings r WHERE r.id = p.category_id)) " +
			"AS text FROM products p",
	}

	db.exec(strings.Join([]string{
		waitProducts, waitVariants, w.productRows(0), w.variantRows(),
		"CREATE TABLE categories (id BIGINT PRIMARY KEY, name VARCHAR(20)); INSERT INTO categories VALUES " +
			thousandRows(func(id int) string { return fmt.Sprintf("'c%d'", id) }),
		"CREATE TABLE notes (id BIGINT PRIMARY KEY, text VARCHAR(20)); INSERT INTO notes VALUES (1, 'n')",
		"CREATE TABLE ratings (id BIGINT PRIMARY KEY, stars INT); INSERT INTO ratings VALUES (1, 1), (2, 2)", w.view(0),
	}, ";"))

	var inCache string
	w.cache, inCache = startDedicatedCache(t)
	w.index = searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
	w.storeFixture = newStoreFixtureOn(t, "embedded", db, productsRule+"\n- {match: %[1]s.ratings, skip: true}")
	w.binary = binary(t, plainBuild) // the log has the times of the waits

	var stores strings.Builder
	for name, query := range w.queries {
		table := w.table
		target := strings.Replace(inCache, "p:", name+":", 1)
		switch name {
		case "star":
			table = db.schema + ".notes"
		case "index":
			target = fmt.Sprintf("opensearch: {url: %q, index: %s}", w.index.url, w.index.alias)
		}
		fmt.Fprintf(&stores, "- {name: %s, table: %s, query: %q, %s}\n", name, table, query, target)
	}

	w.write(t, withoutBackgroundPasses(w.baseConfig)+"stores:\n"+stores.String())
	launch(t, "kafkasync", w.newCmd(context.WithoutCancel(t.Context()), append([]string{"run"}, flags...)...))
	for name := range w.queries { // the node does not listen yet
		w.mustRun(t, "store", "wait", name, "--strict", "--timeout", "110s")
	}
	return w
}

func (w *waitFixture) productRows(round int) string {
	return "INSERT INTO products VALUES " + thousandRows(func(id int) string {
		return fmt.Sprintf("'p%d', %d", round, 1+id%50)
	})
}

func (w *waitFixture) variantRows() string {
	return "INSERT INTO variants VALUES " + thousandRows(func(int) string {
		return fmt.Sprintf("%d, 1", 1+w.r.IntN(1000))
	})
}

func (w *waitFixture) view(round int) string {
	return fmt.Sprintf("CREATE OR REPLACE VIEW listed AS SELECT id, CONCAT(name, ' v%d') AS text "+
		"FROM products WHERE id %% 10 <> %d", round, round%10)
}

func (w *waitFixture) randomWrite(round int) string {
	id, other := 1+w.r.IntN(1000), 1+w.r.IntN(50)
	all := []string{
		fmt.Sprintf("UPDATE products SET name = 'p%d' WHERE id = %d", round, id),
		fmt.Sprintf("UPDATE products SET category_id = %d WHERE id = %d", other, id),
		fmt.Sprintf("DELETE FROM products WHERE id = %d", id),
		fmt.Sprintf("DELETE FROM products WHERE id = %d; INSERT INTO products VALUES (%[1]d, 'p%d', %d)",
			id, round, other),
		fmt.Sprintf("UPDATE categories SET name = 'z%06d' WHERE id = %d", round, other),
		fmt.Sprintf("DELETE FROM variants WHERE id = %d", id),
		fmt.Sprintf("UPDATE variants SET product_id = %d WHERE id = %d", other, id),
		fmt.Sprintf("UPDATE ratings SET stars = %d", round),
	}
	return all[w.r.IntN(len(all))]
}

// migration returns DDL. Only an ephemeral run recovers from a recreated root table within seconds.
func (w *waitFixture) migration(round int, ephemeral bool) string {
	all := []string{
		w.view(round),
		fmt.Sprintf(`ALTER TABLE categories ADD COLUMN next_name VARCHAR(20);
			UPDATE categories SET next_name = CONCAT('m%d-', id);
			ALTER TABLE categories DROP COLUMN name; ALTER TABLE categories RENAME COLUMN next_name TO name`, round),
		fmt.Sprintf("ALTER TABLE notes DROP COLUMN text; ALTER TABLE notes ADD COLUMN text VARCHAR(20) DEFAULT 'n%d'",
			round),
		"TRUNCATE TABLE variants; " + w.variantRows(),
		"DROP TABLE variants; " + waitVariants + "; " + w.variantRows(),
	}
	if ephemeral {
		recreate := []string{"DROP VIEW listed; DROP TABLE products", waitProducts, w.productRows(round), w.view(round)}
		all = append(all, strings.Join(recreate, ";"))
	}
	return all[w.r.IntN(len(all))]
}

// waitAndCompare returns how long the wait took.
func (w *waitFixture) waitAndCompare(name, after string) time.Duration {
	t := w.t

	began := time.Now()
	code, _, response := w.post(t, "/api/stores/"+name+"/wait", `{"strict": true}`)
	// one request lasts 20 s at most, and the command repeats it
	if code == http.StatusGatewayTimeout {
		w.mustRun(t, "store", "wait", name, "--strict", "--timeout", "110s")
	} else if code != http.StatusOK {
		t.Fatalf("after %.200s, store %s: got %d %s, want 200", after, name, code, response)
	}

	took := time.Since(began)
	got := cachedTexts(t, w.cache, name+":", 1000)
	if name == "index" {
		got = indexedTexts(t, w.index)
	}

	want, err := w.db.rows(t.Context(), w.queries[name])
	must(t, err)

	if problem := diffTexts(got, want); problem != "" {
		t.Fatalf("after %.200s, store %s: %s", after, name, problem)
	}
	return took
}

// E2E_ROUNDS=1000 is the thorough run.
func TestWaitCommand_ReturnsOnlyOnceStoreReflectsWritesAndMigrations(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		for mode, flags := range map[string][]string{"normal": nil, "ephemeral": {"--ephemeral"}} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				if (name == "postgres") == (mode == "ephemeral") { // CI runs one mode for each database
					tier.Set(t, tier.Soak)
				}
				w := newWaitFixture(t, start(t), flags...)

				times := map[string][]time.Duration{}
				names := slices.Sorted(maps.Keys(w.queries))
				for round := range envInt(t, "E2E_ROUNDS", 12) {
					change := w.randomWrite(round)
					if round%8 == 3 {
						change = w.migration(round, flags != nil)
					}
					w.db.exec(change)

					// Only the first wait of a round has no head start.
					w.r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
					times[names[0]] = append(times[names[0]], w.waitAndCompare(names[0], change))
					if round >= 12 && round%8 != 3 { // a long run checks all stores only after a migration
						continue
					}
					for _, name := range names[1:] {
						w.waitAndCompare(name, change)
					}
				}

				for name, all := range times {
					slices.Sort(all)
					t.Logf("store %s, %d waits: median %s, slowest %s",
						name, len(all), all[len(all)/2], all[len(all)-1])
				}
			})
		}
	}
}
