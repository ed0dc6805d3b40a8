package trace_test

import (
	"fmt"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/quote/quotetest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

func TestAdvice_CreatesIndexOnHostileNames(t *testing.T) {
	tier.Set(t, tier.Stores)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE canary (id int); CREATE TABLE r (id int PRIMARY KEY)")
		db.fill(t, "r", "n", 1500)

		for _, hostile := range quotetest.Names() {
			name := sqltree.Syntax{MySQL: db.kind != pg}.Quote(hostile)
			db.run(t, "CREATE TABLE p (id int PRIMARY KEY, "+name+" int)")
			db.fill(t, "p", "n, n", 1500)
			db.run(t, "ALTER TABLE p RENAME TO "+name)

			sql := fmt.Sprintf("SELECT r.id, (SELECT count(*) FROM %s p WHERE p.%[1]s = r.id) AS n FROM r", name)
			advised := fixes(db.trace(t, sql), source.AdviceIndex)
			if len(advised) != 1 {
				t.Fatalf("%q: got the advice %q, want one index", hostile, advised)
			}

			db.run(t, advised[0], "SELECT * FROM canary")
			if left := fixes(db.trace(t, sql), source.AdviceIndex); len(left) > 0 {
				t.Errorf("after %q: got the advice %q, want none", advised, left)
			}
		}
	})
}
