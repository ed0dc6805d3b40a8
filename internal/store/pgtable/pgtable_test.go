package pgtable_test

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

func TestMain(m *testing.M) { devtest.Main(m) }

const generation = "20261121-103000"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// database is a database of the shared server, with an administrator's connection.
type database struct {
	*testing.T

	url  string
	conn *pgx.Conn
}

func newDatabase(t *testing.T) database {
	t.Helper()
	return connectTo(t, devtest.Database(t))
}

func (d database) exec(sql string) {
	d.Helper()
	if _, err := d.conn.Exec(d.Context(), sql); err != nil {
		d.Fatalf("%s: %v", sql, err)
	}
}

func (d database) queryText(sql string) (text string) {
	d.Helper()
	if err := d.conn.QueryRow(d.Context(), "SELECT coalesce(("+sql+")::text, '')").Scan(&text); err != nil {
		d.Fatalf("%s: %v", sql, err)
	}
	return text
}

func (d database) requireResult(sql, want string) {
	d.Helper()
	if got := d.queryText(sql); got != want {
		d.Fatalf("%s: got %q, want %q", sql, got, want)
	}
}

// applyFix requires TryWrite to fail with the text what, and runs the SQL of its fix.
func (d database) applyFix(dest target.Target, what string) {
	d.Helper()
	err := dest.Writer.TryWrite(d.Context(), target.Document{})
	if err == nil || !strings.Contains(err.Error(), what) {
		d.Fatalf("got %v, want an error with %q", err, what)
	}

	_, fault := kafkasync.FaultOf(err)
	_, sql, _ := strings.Cut(fault.Fix, "\n")
	d.exec(sql)
	must(d.T, dest.Writer.TryWrite(d.Context(), target.Document{}))
}

// columns returns a Config.Columns for pairs of a name and a type. The first keys columns are the
// key.
func columns(keys int, pairs ...string) func(context.Context) ([]source.ResultColumn, error) {
	var all []source.ResultColumn
	for i := range len(pairs) / 2 {
		all = append(all, source.ResultColumn{Name: pairs[2*i], SQLType: pairs[2*i+1]})
		if i < keys {
			all[i].KeyOrder = i + 1
		}
	}
	return func(context.Context) ([]source.ResultColumn, error) { return all, nil }
}

func open(t *testing.T, cfg pgtable.Config) target.Target {
	t.Helper()
	if cfg.Keys == nil {
		router, err := route.New("shop", nil, route.Encoding{})
		must(t, err)
		cfg.Keys = router
	}
	dest, err := pgtable.New(cfg, "search")
	must(t, err)
	t.Cleanup(func() { must(t, dest.Writer.(io.Closer).Close()) })
	return dest
}

func TestTarget_PassesStoreSuite(t *testing.T) {
	tier.Set(t, tier.Smoke)
	db := newDatabase(t)
	n := ""
	storetest.Run(t, func(t *testing.T) target.Target {
		n += "x"
		dest := open(t, pgtable.Config{
			URL: db.url, Table: "search." + n,
			Columns: columns(1, "id", "text", "name", "text", "skus", "json",
				"price", "numeric", "maker", "jsonb", "gone", "text"),
		})
		database{t, db.url, db.conn}.applyFix(dest, "the table does not exist")
		return dest
	})
}
