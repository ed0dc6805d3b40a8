package trace_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestFilters_HoldOnlyCertainConditions(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY);"+
			"CREATE TABLE m (id int PRIMARY KEY, owner int, k varchar(20), n int, gone date, live bool);"+
			"CREATE VIEW prices AS SELECT * FROM m WHERE k = 'price'")

		const join = "LEFT JOIN m ON m.owner = r.id "
		for from, want := range map[string]string{
			join + "AND m.k = 'price '":                  "[{k [price] false}]",
			join + `AND 'App\\Post' = m.k`:               `[{k [App\\Post App\Post] false}]`,
			join + "AND n IN (1, 2) AND gone IS NULL":    "[{n [1 2] false} {gone [] true}]",
			join + "AND live":                            db.either("[{live [true] false}]", "[]"),
			join + "AND n IN (1, r.id)":                  "[]",
			join + "AND n = '01' AND n = 01 AND n = 1.0": "[]",
			join + "AND k = 'é' AND k = 'it''s'":         "[]",
			join + "AND (k = 'a' OR n = 1)":              "[]",
			join + "AND NOT k = 'a' AND n NOT IN (1)":    "[]",
			join + "WHERE gone IS NULL":                  "[]",

			"JOIN m ON k = 'setting'": "[{k [setting] false}]",
			join + "AND m.k = 'sku' AND m.n = 1 JOIN prices p ON p.owner = r.id": "[{k [price sku] false}]",
			join + "JOIN prices p ON p.owner = r.id":                             "[]",
			"JOIN (SELECT * FROM m ORDER BY n LIMIT 1) f ON f.k = 'a'":           "[]",
		} {
			if got := fmt.Sprint(db.dependency(db.trace(t, "SELECT r.id FROM r "+from), "m").Filters); got != want {
				t.Errorf("%s: got %s, want %s", from, got, want)
			}
		}
	})
}

func TestFilter_PassesWhatCollationEquates(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		collations := []string{
			"utf8mb4_unicode_520_ci",
			"utf8mb4_general_ci",
			"utf8mb4_bin",
			"latin1_swedish_ci",
			"utf8mb4_roman_ci",
		}
		if db.kind == pg {
			collations = []string{`"C"`}
		}
		db.run(t, "CREATE TABLE r (id int PRIMARY KEY)")

		for _, collation := range collations {
			db.run(t, "DROP TABLE IF EXISTS m", "CREATE TABLE m (owner int, k varchar(20) COLLATE "+collation+")",
				"INSERT INTO m (k) VALUES ('_price'), ('_PRICE'), ('_price '), ('_pricé'), ('_pri\x01ce'), "+
					"('_prjce'), ('price'), ('-price'), ('_pri ce')")
			tr := db.trace(t, "SELECT r.id FROM r JOIN m ON owner = r.id AND k = '_price'")
			filters := db.dependency(tr, "m").Filters

			rejects := func(row []string) bool {
				return len(filters) > 0 && filters[0].Rejects(source.Value{Kind: source.Text, Bytes: []byte(row[0])})
			}

			equal, err := db.query("SELECT k FROM m WHERE k = '_price'")
			must(t, err)
			if slices.ContainsFunc(equal, rejects) ||
				rejects([]string{"_edit_lock"}) == strings.Contains(collation, "roman") {
				t.Errorf("%s: got %v, want a filter that passes %q, or none for a language's collation",
					collation, filters, equal)
			}
		}
	})
}

func TestAdvice_GivesConditionForConvertedJoinColumn(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		collate := db.either("", " COLLATE utf8mb4_unicode_520_ci")
		toInt := db.either("::int", "")
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY, code varchar(9)"+collate+" UNIQUE);"+
			"CREATE TABLE files (id int PRIMARY KEY, url text);"+
			"CREATE TABLE media (id int PRIMARY KEY, kind varchar(9), owner varchar(36)"+db.either("",
			" COLLATE utf8mb3_unicode_ci")+");"+
			"CREATE TABLE meta (id int PRIMARY KEY, owner int, kind varchar(9), val text"+collate+");"+
			"CREATE INDEX morph ON media (kind, owner);CREATE INDEX of_owner ON meta (owner);"+
			"CREATE INDEX of_kind ON meta (kind)")
		db.fill(t, "r", "n, n", 1500)
		db.fill(t, "files", "n, 'url'", 1500)
		db.fill(t, "media", "n, concat('k', n % 3), n", 4500)
		db.fill(t, "meta", "n, n, concat('k', n % 3), n", 4500)

		queries := []string{
			"SELECT r.id, (SELECT count(*) FROM media m WHERE m.kind = 'k1' AND m.owner" + toInt + " = r.id %s) AS n FROM r",
			"SELECT r.id, f.url FROM r LEFT JOIN meta m ON m.owner = r.id AND m.kind = 'k1' " +
				"LEFT JOIN files f ON f.id = m.val" + toInt + " %s",
		}
		if db.kind != pg {
			queries = append(queries, "SELECT r.id, (SELECT count(*) FROM media m "+
				"WHERE m.kind = 'k1' AND m.owner = r.code %s) AS n FROM r")
		}

		scans := func(d source.Dependency) bool {
			return slices.ContainsFunc(d.Lookups, func(l source.Lookup) bool { return l.Scans })
		}

		for _, sql := range queries {
			tr := db.trace(t, fmt.Sprintf(sql, ""))
			advised := fixes(tr, source.AdviceCondition)
			if indexes := fixes(tr, source.AdviceIndex); len(advised) != 1 || len(indexes) > 0 {
				t.Errorf("%s: got the conditions %q and the indexes %q, want only one condition", sql, advised, indexes)
				continue
			}
			if _, index, needed := strings.Cut(advised[0], "then run "); needed {
				db.run(t, index)
				if !scans(db.dependency(db.trace(t, fmt.Sprintf(sql, "")), "files")) {
					t.Errorf("%s: got no scan with only the index, want one until the condition is added", sql)
				}
			}

			tr = db.trace(t, fmt.Sprintf(sql, regexp.MustCompile(`AND [^;]*`).FindString(advised[0])))
			left := slices.Concat(fixes(tr, source.AdviceCondition), fixes(tr, source.AdviceIndex))
			if len(left) > 0 || untraced(tr) != "" || slices.ContainsFunc(tr.Tables, scans) {
				t.Errorf("after %q: got the advice %q, want none%s", advised, left, describe(tr))
			}
		}
	})
}
