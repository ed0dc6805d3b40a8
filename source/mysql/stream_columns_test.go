package mysql_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// Deployments often migrate the database while no pipeline is running. The binlog is then older
// than both the tables and the config file.
func TestStream_ReadsBinlogFromBeforeMigration(t *testing.T) {
	tier.Set(t, tier.Integration)
	named := func(names ...string) (payload []route.Column) {
		for _, name := range names {
			payload = append(payload, route.Column{Name: name, Source: name})
		}
		return payload
	}

	for _, c := range []struct {
		name          string
		before, after []route.Column // the payload in the config file
		work          []string
		want          []string
	}{
		{
			"a column that was renamed", named("id", "slug"), named("id", "permalink"),
			[]string{
				"INSERT INTO t VALUES (1, 'a')",
				"ALTER TABLE t CHANGE slug permalink varchar(20)",
				"INSERT INTO t VALUES (2, 'b')",
			},
			[]string{"t c id=1", "t c id=2 permalink=b"},
		},
		{
			"a primary key that was dropped for a moment", nil, nil,
			[]string{
				"ALTER TABLE t DROP PRIMARY KEY",
				"INSERT INTO t VALUES (1, 'a')",
				"ALTER TABLE t ADD PRIMARY KEY (id)",
				"UPDATE t SET id = 2",
			},
			[]string{"t c id=1", "t u id=2 <- id=1"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
				db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, slug varchar(20))")
				file := func(payload []route.Column) *route.Router {
					router, err := route.New("shop", []route.Rule{{Match: db.prefix() + "t", Payload: payload}},
						route.Encoding{})
					if err != nil {
						t.Fatal(err)
					}
					return router
				}

				p := db.startStreamOf(t, db.newSource(t, file(c.before)))
				p.close(t)

				db.run(t, c.work...)
				db.openStream(t, db.newSource(t, file(c.after)), p.pos, p.memory).wantLines(t, c.want...)
			})
		})
	}
}

func TestStream_QuotesTableNamesWithDots(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE `v1.orders` (id int PRIMARY KEY)")
		rules, err := route.New("shop", []route.Rule{{Match: db.prefix() + "`v1.*`"}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}
		p := db.startStreamOf(t, db.newSource(t, rules))

		db.run(t,
			"INSERT INTO `v1.orders` VALUES (1)",
			"TRUNCATE `v1.orders`",
			"CREATE TABLE `v1.items` (id int PRIMARY KEY)",
			"INSERT INTO `v1.items` VALUES (2)")
		p.wantLines(t, `"v1.orders" c id=1`, `"v1.orders" t`, `"v1.items" c id=2`)
		p.wantCovered(t, `"v1.items"`, `"v1.orders"`)
		p.wantGaps(t)

		r := db.openReader(t, columns{`"v1.orders"`: nil, `"v2.orders"`: nil})
		db.run(t, "INSERT INTO `v1.orders` VALUES (3)")
		wantLines(t, db.readRows(t, r, source.Page{Table: `"v1.orders"`}), `"v1.orders" r id=3`)

		_, err = r.Next(t.Context(), source.Page{Table: db.prefix() + `"v2.orders"`, Limit: 1}, new(source.Batch))
		if want := "GRANT SELECT ON `" + db.name + "`.`v2.orders` TO"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	})
}

// ignoringSelector is a selector that ignores the changes of some columns.
type ignoringSelector struct {
	columns

	ignored []string
}

func (i ignoringSelector) IgnoredColumns(string, []string) []string { return i.ignored }

func TestStream_SkipsUpdatesOfIgnoredColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, name varchar(20), body text, doc json, seen int, updated_at datetime(6))")
		p := db.startStreamOf(t,
			db.newSource(t, ignoringSelector{db.selector(columns{"t": nil}), []string{"updated_at", "no_such_column"}}))

		db.run(t,
			"INSERT INTO t VALUES (1, 'a', repeat('k', 2600), '{\"a\": 1}', 0, NULL), (2, NULL, NULL, NULL, NULL, now())",
			"UPDATE t SET updated_at = now(6)",                        // ignored
			"UPDATE t SET updated_at = NULL",                          // ignored
			"UPDATE t SET updated_at = now(6), seen = 5 WHERE id = 2", // NULL before
			"UPDATE t SET updated_at = now(6), name = if(id = 1, 'b', name)",
			"UPDATE t SET doc = json_set(doc, '$.a', 2) WHERE id = 1",
			"UPDATE t SET name = NULL WHERE id = 1",
			"UPDATE t SET updated_at = now(6), id = 3 WHERE id = 2",
			// As without ignore.
			"SET SESSION binlog_row_image = MINIMAL", "UPDATE t SET updated_at = now(6) WHERE id = 1",
			"SET SESSION binlog_row_image = FULL", "UPDATE t SET updated_at = now(6)",
			"DELETE FROM t WHERE id = 1",
		)

		p.wantLines(t,
			"t c id=1", "t c id=2", "t u id=2 <- id=2", "t u id=1 <- id=1", "t u id=1 <- id=1", "t u id=1 <- id=1",
			"t u id=3 <- id=2", "t u id=1 <- id=1", "t d <- id=1",
		)
	})
}
