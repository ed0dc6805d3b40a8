package query_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/source"
)

const onlyProducts = "- match: shop.products"

// catalog has no foreign keys, like the schemas of many Rails applications.
var catalog = []string{
	"CREATE TABLE products (id bigint PRIMARY KEY, name varchar(50), category_id bigint, other_id bigint, parent_id bigint, published date)",
	"CREATE TABLE categories (id bigint PRIMARY KEY, name varchar(50), parent_id bigint, hidden int, counter int)",
	"CREATE TABLE variants (id bigint PRIMARY KEY, product_id bigint, sku varchar(50), price int)",
	"CREATE TABLE images (id bigint PRIMARY KEY, variant_id bigint, url varchar(50), views int)",
	"CREATE TABLE tags (id bigint PRIMARY KEY, name varchar(50), counter int)",
	"CREATE TABLE product_tags (product_id bigint, tag_id bigint, PRIMARY KEY (product_id, tag_id))",
	"CREATE TABLE settings (id int PRIMARY KEY, currency varchar(3))",
	"CREATE INDEX of_product ON variants (product_id)",
	"INSERT INTO products (id, category_id) VALUES (42, 1), (43, 1)",
	"INSERT INTO settings VALUES (1, 'EUR')",
	"CREATE VIEW named AS SELECT p.id, c.name AS category FROM products p LEFT JOIN categories c ON c.id = p.category_id",
	"CREATE VIEW cheapest AS SELECT v.product_id AS product, min(v.price) AS price FROM variants v GROUP BY v.product_id",
}

const (
	child  = "variants - shop.products: {id: product_id}"
	parent = "categories - shop.products: {where: category_id = $id, changed: [name]}"
	chain  = "images - shop.products: {where: id IN (SELECT product_id FROM shop.variants WHERE id = $variant_id), changed: [url]}"
)

// wantTouches compares the touches that a query needs, and then gives them to the rules: only what has no touch may be left.
func (s *shop) wantTouches(t *testing.T, sql string, want []string, left ...string) {
	t.Helper()
	db, router := s.open(t, onlyProducts)
	r, err := db.Examine(t.Context(), source.Query{Table: s.schema + ".products", SQL: sql})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	rules := []string{onlyProducts}
	for _, need := range query.Needs(r, router) {
		_, lines := need.Paste(router)
		rules = append(rules, lines)
		for _, touch := range need.Touches {
			got = append(got, s.plain(strings.TrimPrefix(need.Table, s.schema+".")+" "+query.Line(touch)))
			if touch.Where != "" {
				s.run(t, "SELECT 1 FROM products WHERE "+regexp.MustCompile(`\$\w+`).ReplaceAllString(touch.Where, "'1'"))
			}
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got\n\t%s\nwant\n\t%s\nfrom %+v %v", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"), r.Uses, r.Equal)
	}
	s.want(t, s.problems(t, strings.Join(rules, "\n"), sql, "S05", "S06", "S10"), left...)
}

func TestTheJoinsOfAQueryBecomeTouches(t *testing.T) {
	const unjoined = " do not reach all of its documents; no condition of the form column = column joins it with shop.products; write refresh: 1d"
	cases := []struct {
		name, sql  string
		want, left []string
	}{
		{"the row itself", "", nil, nil},
		{
			"a parent and a child",
			"SELECT p.id, c.name, (SELECT max(sku) FROM variants WHERE product_id = p.id) AS sku FROM products p LEFT JOIN categories c ON c.id = p.category_id;",
			[]string{parent, child},
			nil,
		},
		{
			"a joined aggregate",
			"SELECT p.id, v.n FROM products p LEFT JOIN (SELECT product_id AS pid, count(*) AS n FROM variants GROUP BY product_id) v ON v.pid = p.id",
			[]string{child},
			nil,
		},
		{
			"places for the ids",
			`SELECT p.id, v.n, c.name FROM products p JOIN categories c ON c.id = p.category_id
			LEFT JOIN (SELECT product_id, count(*) AS n FROM variants WHERE product_id IN (42 /*ids*/) GROUP BY product_id) v ON v.product_id = p.id WHERE p.id IN (42 /*ids*/)`,
			[]string{parent, child},
			nil,
		},
		{
			"many to many",
			"SELECT p.id, max(t.name) AS tag FROM products p LEFT JOIN product_tags pt ON pt.product_id = p.id LEFT JOIN tags t ON t.id = pt.tag_id GROUP BY p.id",
			[]string{
				"product_tags - shop.products: {id: product_id}",
				"tags - shop.products: {where: id IN (SELECT product_id FROM shop.product_tags WHERE tag_id = $id), changed: [name]}",
			},
			nil,
		},
		{
			"a chain",
			"SELECT p.id, (SELECT max(i.url) FROM variants v JOIN images i ON i.variant_id = v.id WHERE v.product_id = p.id) AS url FROM products p",
			[]string{chain, child},
			nil,
		},
		{
			"a chain through an aggregate",
			`SELECT p.id, max(i.url) AS url FROM products p JOIN variants v ON v.product_id = p.id
			LEFT JOIN (SELECT variant_id, max(url) AS url FROM images GROUP BY variant_id) i ON i.variant_id = v.id GROUP BY p.id`,
			[]string{chain, child},
			nil,
		},
		{
			"the parent of a parent",
			"SELECT p.id, up.name FROM products p JOIN categories c ON c.id = p.category_id JOIN categories up ON up.id = c.parent_id WHERE c.hidden = 0",
			[]string{
				"categories - shop.products: {where: category_id = $id, changed: [hidden, parent_id]}",
				"categories - shop.products: {where: category_id IN (SELECT id FROM shop.categories WHERE parent_id = $id), changed: [name]}",
			},
			nil,
		},
		{
			"two keys to one table, with one alias",
			"SELECT p.id, (SELECT name FROM categories c WHERE c.id = p.category_id) AS a, (SELECT hidden FROM categories c WHERE c.id = p.other_id) AS b FROM products p",
			[]string{parent, "categories - shop.products: {where: other_id = $id, changed: [hidden]}"},
			nil,
		},
		{"views", "SELECT n.*, c.price FROM named n LEFT JOIN cheapest c ON c.product = n.id", []string{parent, child}, nil},
		{
			"WITH",
			"WITH v AS (SELECT product_id, count(*) AS n FROM variants GROUP BY product_id) SELECT p.id, v.n FROM products p JOIN v ON v.product_id = p.id",
			[]string{child},
			nil,
		},
		{
			"IN and NOT EXISTS",
			"SELECT p.id FROM products p WHERE p.id IN (SELECT product_id FROM variants) AND NOT EXISTS (SELECT 1 FROM product_tags t WHERE t.product_id = p.id)",
			[]string{"product_tags - shop.products: {id: product_id}", child},
			nil,
		},
		{
			"UNION",
			"SELECT p.id, c.name FROM products p JOIN categories c ON c.id = p.category_id UNION ALL SELECT o.id, o.name FROM products o WHERE o.category_id IS NULL",
			[]string{parent},
			nil,
		},
		{
			"a child whose columns are renamed",
			"SELECT p.id, v.own FROM products p JOIN (SELECT product_id AS id, id AS own, count(*) AS n FROM variants GROUP BY 1, 2) v ON v.id = p.id WHERE v.n > 1",
			[]string{child},
			nil,
		},
		{"the newest child", "SELECT p.id, (SELECT sku FROM variants v WHERE v.product_id = p.id ORDER BY v.id DESC LIMIT 1) AS sku FROM products p", []string{child}, nil},
		{
			"a self reference", "SELECT p.id, up.name FROM products p LEFT JOIN products up ON up.id = p.parent_id",
			nil,
			[]string{"a table cannot touch itself; write refresh: 1d into the rule of shop.products"},
		},
		{"an expression", "SELECT p.id, t.counter FROM products p LEFT JOIN tags t ON lower(t.name) = p.name", nil, []string{"shop.tags" + unjoined}},
		{"OR", "SELECT p.id, (SELECT max(c.name) FROM categories c WHERE c.id = p.category_id OR c.hidden = 1) AS n FROM products p", nil, []string{"shop.categories" + unjoined}},
		{"one row for all", "SELECT p.id, s.currency FROM products p JOIN settings s ON s.id = 1", nil, []string{"shop.settings" + unjoined}},
		{
			"a child that is also read as a whole",
			"SELECT p.id, (SELECT max(price) FROM variants WHERE product_id = p.id) AS own, (SELECT max(price) FROM variants) AS most FROM products p",
			[]string{child},
			[]string{"shop.variants" + unjoined},
		},
		{
			"the ten best", "SELECT p.id FROM products p JOIN (SELECT product_id FROM variants ORDER BY price LIMIT 10) v ON v.product_id = p.id",
			nil,
			[]string{"shop.variants" + unjoined},
		},
		{
			"a tree",
			`WITH RECURSIVE tree AS (SELECT id, name FROM categories WHERE parent_id IS NULL UNION ALL SELECT c.id, t.name FROM categories c JOIN tree t ON t.id = c.parent_id)
			SELECT p.id, tree.name FROM products p JOIN tree ON tree.id = p.category_id`,
			nil,
			[]string{"shop.categories" + unjoined},
		},
		{"the time", "SELECT id, 'random()' AS text FROM products WHERE published <= now()", nil, []string{"store the date itself"}},
	}
	onAll(t, func(t *testing.T, s *shop) {
		s.run(t, catalog...)
		for _, tt := range cases {
			t.Run(tt.name, func(t *testing.T) { s.wantTouches(t, tt.sql, tt.want, tt.left...) })
		}
	})
}

// All tables are joined by the tenant, which a planner may print for any two of them.
func TestATenantInEachKeyTouchesNoMoreRows(t *testing.T) {
	onAll(t, func(t *testing.T, s *shop) {
		s.run(t, "CREATE TABLE products (shop varchar(9), id int, PRIMARY KEY (shop, id))",
			"CREATE TABLE variants (shop varchar(9), id int, product_id int, PRIMARY KEY (shop, id))",
			"CREATE TABLE images (shop varchar(9), id int, variant_id int, url text, PRIMARY KEY (shop, id))")
		const sql = `SELECT p.shop, p.id, max(i.url) AS url FROM products p JOIN variants v ON v.shop = p.shop AND v.product_id = p.id
			JOIN images i ON i.shop = p.shop AND i.variant_id = v.id WHERE WHICH GROUP BY p.shop, p.id`
		for _, which := range []string{"TRUE", "p.shop = 'acme'", "(p.shop, p.id) IN (('acme', 7) /*ids*/)"} {
			s.wantTouches(t, strings.Replace(sql, "WHICH", which, 1), []string{
				"images - shop.products: {where: (shop, id) IN (SELECT shop, product_id FROM shop.variants WHERE shop = $shop AND id = $variant_id), changed: [url]}",
				"variants - shop.products: {shop: shop, id: product_id}",
			})
		}
		s.want(t, s.problems(t, onlyProducts, strings.Replace(sql, "WHICH", "TRUE", 1), "S08")[:1], "no index finds the rows of shop.")
	})
}

// The servers print such a subquery in several ways, and some of them without the name of its table.
func TestNoTableOfASubqueryIsOverlooked(t *testing.T) {
	onAll(t, func(t *testing.T, s *shop) {
		s.run(t, catalog...)
		for _, sql := range []string{
			"SELECT p.id, p.id IN (SELECT product_id FROM variants WHERE price > 0) AS sold FROM products p",
			"SELECT p.id FROM products p WHERE p.name = 'a' OR p.other_id NOT IN (SELECT id FROM variants)",
			"SELECT p.id, (SELECT sku FROM variants WHERE id = 7) AS sku FROM products p",
			"SELECT p.id, v.sku FROM products p JOIN variants v ON v.id = 7",
			"SELECT p.id, v.sku FROM products p LEFT JOIN variants v ON v.id = 7",
			"SELECT p.id FROM products p GROUP BY p.id HAVING count(*) < (SELECT count(*) FROM variants)",
		} {
			if found := s.problems(t, onlyProducts, sql, "S05", "S10"); len(found) != 1 {
				t.Errorf("%s: got %v, want a warning about variants", sql, found)
			}
		}
	})
}

func TestWhatOnlyPostgresHas(t *testing.T) {
	s := onPostgres(t)
	s.run(t, catalog...)
	s.run(t, "CREATE INDEX ON categories (id) WHERE hidden = 0", "ALTER TABLE tags ADD label text GENERATED ALWAYS AS (upper(name)) STORED",
		"CREATE TABLE reviews (product_id bigint, author_id bigint, year int) PARTITION BY LIST (year)",
		"CREATE TABLE reviews_1 PARTITION OF reviews FOR VALUES IN (1)", "CREATE TABLE reviews_2 PARTITION OF reviews FOR VALUES IN (2)",
		`CREATE TABLE "Order" ("user" bigint PRIMARY KEY, "First name" text)`, "CREATE MATERIALIZED VIEW sums AS SELECT * FROM cheapest",
		"CREATE FUNCTION price(bigint) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT min(price) FROM variants WHERE product_id = $1); END'")
	s.wantTouches(t, "SELECT p.id, c.name FROM products p JOIN categories c ON c.id = p.category_id AND c.hidden = 0",
		[]string{"categories - shop.products: {where: category_id = $id, changed: [hidden, name]}"})
	s.wantTouches(t, "SELECT p.id, to_json(c) AS c FROM products p JOIN categories c ON c.id = p.category_id",
		[]string{"categories - shop.products: {where: category_id = $id}"})
	s.wantTouches(t, "SELECT p.id, t.label FROM products p JOIN tags t ON t.id = p.other_id",
		[]string{"tags - shop.products: {where: other_id = $id, changed: [name]}"})
	s.wantTouches(t, `SELECT p.id, ARRAY(SELECT o."First name" FROM reviews r JOIN "Order" o ON o."user" = r.author_id WHERE r.product_id = p.id) AS names FROM products p`,
		[]string{
			"Order - shop.products: {where: id IN (SELECT product_id FROM shop.reviews WHERE author_id = $user), changed: [First name]}",
			"reviews - shop.products: {id: product_id}",
		})
	s.wantTouches(t, `SELECT p.id, i.url FROM products p LEFT JOIN LATERAL (SELECT * FROM variants WHERE product_id = p.id ORDER BY price LIMIT 1) v ON true
		LEFT JOIN images i ON i.variant_id = v.id`, []string{chain, child})
	s.wantTouches(t, "SELECT p.id, s.price, price(p.id) AS own FROM products p JOIN sums s ON s.product = p.id", nil,
		"shop.sums do not reach all of its documents; it is a materialized view", "changes of what the function price reads may not reach")
}

func TestTheRulesAreComparedWithTheQuery(t *testing.T) {
	const sql = `SELECT p.id, p.name, c.name AS category, c.hidden, (SELECT max(i.url) FROM variants v JOIN images i ON i.variant_id = v.id WHERE v.product_id = p.id) AS url
		FROM products p LEFT JOIN categories c ON c.id = p.category_id`
	const (
		categories = "\n- {match: shop.categories, touches: [{shop.products: {where: \"$id = category_id\", changed: [name, hidden]}}]}"
		variants   = "\n- {match: shop.variants, touches: [{shop.products: {id: product_id}}]}"
		images     = "\n- {match: shop.images, touches: [{shop.variants: {id: variant_id}}]}"
	)
	s := onPostgres(t)
	s.run(t, catalog...)
	for rules, want := range map[string][]string{
		onlyProducts + categories + variants + images:                                            nil,
		onlyProducts + strings.Replace(categories, ", hidden", "", 1) + variants + images:        {"reads hidden of shop.categories, which changed: does not list"},
		onlyProducts + strings.Replace(categories, "category_", "other_", 1) + variants + images: {"add to the touches of its rule:\n    " + strings.TrimPrefix(parent, "categories ")[:40]},
		"- {match: shop.products, ignore: [name, published]}" + categories + variants + images:   {"take name out of ignore"},
		onlyProducts + categories + variants + "\n- match: shop.images":                          {"add to its rule:\n  touches:"},
		onlyProducts + categories + variants + "\n- {match: shop.images, skip: true}":            {"replace the rule that skips it"},
		variants[1:] + categories + "\n- match: shop.*":                                          {"above the rule for shop.*, with the other keys of that rule:\n- match: shop.images\n  touches:"},
		onlyProducts + categories + "\n- match: shop.variants" + images:                          {"shop.images do not reach", "shop.variants do not reach"},
		"- {match: shop.products, tombstones: true, delay: 0s, refresh: 1d}":                     nil,
	} {
		s.want(t, s.problems(t, rules, sql, "S05", "S06"), want...)
	}
	const whole = "SELECT p.id, to_json(c) AS c FROM products p JOIN categories c ON c.id = p.category_id"
	s.want(t, s.problems(t, onlyProducts+categories, whole, "S05", "S06"), "may read any column of shop.categories")
	const setting = "SELECT p.id, s.currency FROM products p, settings s"
	s.want(t, s.problems(t, onlyProducts+"\n- {match: shop.settings, touches: [{shop.products: {where: \"TRUE\"}}]}", setting, "S05", "S06"))
}

func TestTheStatementsOfTheFindingsMendThem(t *testing.T) {
	const sql = "SELECT p.id, c.name, (SELECT max(url) FROM images i WHERE i.variant_id = p.id) AS url FROM products p LEFT JOIN categories c ON c.id = p.category_id"
	onAll(t, func(t *testing.T, s *shop) {
		s.run(t, catalog...)
		want := []string{"no index finds the rows of shop.images by variant_id", "no index finds the rows of shop.products by category_id"}
		if s.kind == "postgres" {
			want = append([]string{"the log does not hold the former variant_id of a row of shop.images", "the log does not say which columns an update of shop.categories"}, want...)
		}
		found := s.problems(t, onlyProducts, sql, "S07", "S08")
		slices.SortFunc(found, func(a, b kafkasync.Finding) int { return strings.Compare(a.ID+a.What, b.ID+b.What) })
		s.want(t, found, want...)
		for _, f := range found {
			s.run(t, f.Fix)
		}
		s.want(t, s.problems(t, onlyProducts, sql, "S07", "S08"))
	})
}

func TestALargeTableMustNotBeReadForOneDocument(t *testing.T) {
	const (
		subselect = "SELECT p.id, (SELECT max(stars) FROM reviews r WHERE r.product_id = p.id) AS stars FROM products p"
		// No database takes the condition for a document into a subquery with a window over other columns.
		window = `SELECT p.id, max(r.n) AS n FROM products p
			LEFT JOIN (SELECT product_id, row_number() OVER (PARTITION BY product_id + 0) AS n FROM reviews WHERE TRUE) r ON r.product_id = p.id GROUP BY p.id`
	)
	onAll(t, func(t *testing.T, s *shop) {
		s.run(t, catalog...)
		s.run(t, "CREATE TABLE digits (n int)", "INSERT INTO digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)",
			"CREATE TABLE reviews (id int, product_id bigint, stars int, PRIMARY KEY (id, product_id))",
			"INSERT INTO reviews SELECT e.n, a.n * 1000 + b.n * 100 + c.n * 10 + d.n, 5 FROM digits a, digits b, digits c, digits d, digits e WHERE e.n < 2")
		analyze := map[bool]string{true: "ANALYZE reviews", false: "ANALYZE TABLE reviews"}[s.kind == "postgres"]
		s.run(t, analyze)
		found := s.problems(t, onlyProducts, subselect, "S09")
		s.want(t, found, "rows of shop.reviews for one document; the store waits")
		if len(found) == 0 || found[0].Severity != kafkasync.SeverityError {
			t.Fatalf("got %v, want an error", found)
		}
		s.run(t, found[0].Fix, analyze)
		s.want(t, s.problems(t, onlyProducts, subselect, "S09"))
		s.want(t, s.problems(t, onlyProducts, window, "S09"), " IN (42 /*ids*/) into the part of the query that reads shop.reviews")
		s.want(t, s.problems(t, onlyProducts, strings.Replace(window, "TRUE", "product_id IN (42 /*ids*/)", 1), "S09", "S10"))
	})
}

func TestACascadeThatIsNotLoggedNeedsARefresh(t *testing.T) {
	s := onMySQL(t, devtest.MariaDB(t), "SELECT")
	s.run(t, catalog...)
	s.run(t, "ALTER TABLE product_tags ADD FOREIGN KEY (product_id) REFERENCES products (id) ON DELETE CASCADE, ADD FOREIGN KEY (tag_id) REFERENCES tags (id) ON DELETE CASCADE")
	const (
		sql   = "SELECT p.id, (SELECT count(*) FROM product_tags WHERE product_id = p.id) AS n FROM products p"
		touch = "\n- {match: shop.product_tags, touches: [{shop.products: {id: product_id}}]}"
	)
	s.want(t, s.problems(t, onlyProducts+touch, sql, "S05"), "what a foreign key changes in shop.product_tags with a row of shop.tags does not reach")
	s.want(t, s.problems(t, "- {match: shop.products, refresh: 1d}"+touch, sql, "S05"))
}

func TestAMissingPrivilegeComesWithItsStatement(t *testing.T) {
	postgres, mysql := onPostgres(t), onMySQL(t, devtest.MySQL(t), "SELECT") // a view needs SHOW VIEW
	postgres.run(t, catalog...)
	postgres.run(t, "DO $$ BEGIN EXECUTE 'REVOKE SELECT ON named FROM ' || current_database(); END $$")
	mysql.run(t, catalog...)
	for _, s := range []*shop{postgres, mysql} {
		db, router := s.open(t, onlyProducts)
		q := source.Query{Table: s.schema + ".products", SQL: "SELECT * FROM named"}
		_, err := query.Examine(t.Context(), db, router, q)
		if err == nil {
			t.Fatalf("%s: got no error, want one that names the privilege", s.kind)
		}
		s.run(t, kafkasync.FindingOf("S05", err).Fix)
		if _, err := query.Examine(t.Context(), db, router, q); err != nil {
			t.Errorf("%s: got %v after the fix, want no error", s.kind, err)
		}
	}
}
