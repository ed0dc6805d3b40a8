package trace_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// checkFindsKey checks that the lookup for all rows of a table returns one key.
func (db *database) checkFindsKey(t *testing.T, sql, table, want string) {
	t.Helper()
	l := db.onlyLookup(t, db.trace(t, sql), table)
	if got := db.find(t, l, db.loggedValues(t, table, l.Inputs)); !slices.Equal(got, []string{want}) {
		t.Errorf("%s: got the keys %v for %s, want %s", sql, got, table, want)
	}
}

func TestLookup_NeverUsesZerofillWithoutItsPadding(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachFlavour(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE p (code int(5) zerofill PRIMARY KEY, d decimal(5,0) zerofill, y year);"+
			"INSERT INTO p VALUES (67, 67, 0);"+
			"CREATE TABLE r (id int PRIMARY KEY, n int, zip varchar(9));"+
			"INSERT INTO r VALUES (1, 67, '00067'), (2, 5, '5')")

		for on, padded := range map[string]bool{
			"p.code = r.n":                              false,
			"r.zip = p.d":                               false,
			"p.code BETWEEN r.n AND r.n + 1":            false,
			"CONCAT(p.y) = CONCAT(LEFT(r.zip, 3), '0')": false,

			"CONCAT('', p.code) = r.zip": true,
			"TRIM(p.d) = r.zip":          true,
			"r.zip LIKE p.code":          true,
		} {
			sql := "SELECT r.id FROM r JOIN p ON " + on
			if !padded || db.kind == mysql.MariaDB {
				db.checkFindsKey(t, sql, "p", "1")
			} else if got := untraced(db.trace(t, sql)); got != "p" {
				t.Errorf("%s: got the untraced tables %q, want p", on, got)
			}
		}
	})
}

func TestLookup_FindsUnsignedKeyAboveSignedRangeByText(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachFlavour(t, func(t *testing.T, db *database) {
		const id = "18000000000000000001"
		db.script(t, "CREATE TABLE r (id bigint unsigned PRIMARY KEY, body text);INSERT INTO r VALUES ("+id+", '');"+
			"CREATE TABLE c (id int PRIMARY KEY, owner varchar(30));INSERT INTO c VALUES (1, '"+id+"');"+
			"CREATE TABLE p (id int PRIMARY KEY);INSERT INTO p VALUES (1)")
		db.fill(t, "r", "n, ''", 200) // so that the server uses the index

		for _, on := range []string{"c.owner = r.id", "r.id <=> (c.owner)"} {
			for _, table := range []string{"c", "p"} {
				db.checkFindsKey(t, "SELECT r.id, (SELECT count(*) FROM c JOIN p USING (id) WHERE "+on+") AS n FROM r",
					table, id)
			}
		}
	})
}

func TestTrace_ReportsFullTextSearchAsVolatile(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachFlavour(t, func(t *testing.T, db *database) {
		const score = "SELECT id, MATCH (body) AGAINST ('tea') AS score FROM r"
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY, body text, against int, FULLTEXT (body));"+
			"CREATE VIEW v AS "+score)

		for sql, want := range map[string]bool{
			score:                       true,
			"SELECT * FROM v":           true,
			"SELECT id, against FROM r": false,
		} {
			if got := db.trace(t, sql).Volatile; strings.Contains(strings.Join(got, ""), "MATCH") != want {
				t.Errorf("%s: got the reasons %q, want MATCH among them: %t", sql, got, want)
			}
		}
	})
}
