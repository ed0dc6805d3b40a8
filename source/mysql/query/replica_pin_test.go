package query

import (
	"log/slog"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestPin_FailsProofAndLoadOnAnotherServer(t *testing.T) {
	tier.Set(t, tier.Stores)

	for _, start := range []func(testing.TB) *devstack.MySQL{devtest.MySQL, devtest.MariaDB} {
		m := start(t)
		t.Run(m.Flavour(), func(t *testing.T) {
			schema := devtest.DatabaseOnMySQL(t, m)
			if err := m.Exec(t.Context(), schema, "CREATE TABLE things (id bigint PRIMARY KEY); INSERT INTO things VALUES (1)"); err != nil {
				t.Fatal(err)
			}
			testPin(t, server.Config{Flavour: m.Flavour(), URL: m.URL(""), ServerID: 9000}, schema+".things")
		})
	}
}

func testPin(t *testing.T, cfg server.Config, table string) {
	dialer, err := server.NewDialer(cfg, "shop", "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewDatabase(dialer, sourcetest.Columns{table: {"id"}}).connectPinned(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer c.session.Close()

	mark, err := c.readMark(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}

	load := func(sql, id string) (rows int, _ error) {
		s, err := c.prepareStatement(t.Context(), source.Query{Table: table, SQL: sql})
		if err != nil {
			t.Fatal(err)
		}

		key := documents.Key{{Kind: source.BigInt, Bytes: []byte(id)}}
		err = s.Run(t.Context(), []documents.Key{key}, nil, func(int, []source.Field) { rows++ })
		return rows, err
	}
	if rows, err := load("", "1"); rows != 1 || err != nil {
		t.Fatalf("on the first server: got %d rows and %v, want one", rows, err)
	}

	c.pinSQL = pinSQL(0) // as if another server had answered first

	errs := map[string]error{}
	_, _, errs["the proof"] = c.replicaPosition(t.Context(), mark.At)
	_, errs["a row"] = load("", "1")
	_, errs["a missing row"] = load("", "2")
	_, errs["a missing group"] = load("SELECT id, COUNT(*) AS n FROM things GROUP BY id", "2")
	for what, err := range errs {
		if want := documents.OtherServerFault(); err == nil || err.Error() != want.Error() {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
	}
}
