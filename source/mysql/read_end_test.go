package mysql_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestReader_ExcludesNewRowsBeyondUpperBound(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"SET time_zone = '+00:00'",
			"CREATE TABLE t (n int, shop varchar(9), at timestamp NOT NULL, PRIMARY KEY (shop DESC, at))",
			"CREATE TABLE blank (id int PRIMARY KEY)",
			"INSERT INTO t VALUES (1, 'x', '2020-01-01 09:00'), (4, 'b)', '2020-01-01 02:00'), (3, 'b)', '2020-01-01 01:00')")
		r := db.openReader(t, columns{"t": {"n"}, "blank": nil})

		where, _, err := r.WhereUpToCurrentLastRow(t.Context(), db.prefix()+"blank")
		if where != "" || err != nil {
			t.Errorf("got %q and %v of an empty table, want neither", where, err)
		}

		_, err = r.Next(t.Context(), source.Page{Table: db.prefix() + "t", Where: "true", Local: true, Limit: 1},
			new(source.Batch))
		if err != nil {
			t.Fatal(err)
		}
		where, shape, err := r.WhereUpToCurrentLastRow(t.Context(), db.prefix()+"t")
		if err != nil {
			t.Fatal(err)
		}

		db.run(t,
			"SET time_zone = '+00:00'",
			"INSERT INTO t VALUES (2, 'c', '2020-01-01 09:00'), (5, 'b)', '2020-01-01 03:00'), (6, 'a', '2020-01-01 01:00')")
		wantLines(t, db.readRows(t, r, source.Page{Table: "t", Where: where}), "t r n=1", "t r n=2", "t r n=3", "t r n=4")

		page, err := r.Next(t.Context(), source.Page{Table: db.prefix() + "t", Limit: 1}, new(source.Batch))
		if err != nil || page.Shape != shape {
			t.Errorf("got %+v and %v, want the shape %s", page, err, shape)
		}
	})
}
