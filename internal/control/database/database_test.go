package database

import (
	"log/slog"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestNew_ChoosesSourceByPipelineConfig(t *testing.T) {
	cfg := &config.Config{
		Name:    "sync",
		NodeID:  "c",
		DataDir: "data",
		Cluster: config.Cluster{Nodes: []config.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}}},
	}
	rules, err := route.New("shop", []route.Rule{{Match: "shop.*", Topic: "{table}"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	p := config.Pipeline{
		Name: "shop", Postgres: postgres.Config{URL: "postgres://cdc@db/shop", Slot: "s", Publication: "p"},
	}
	if s, err := New(cfg, p, rules, false, slog.New(slog.DiscardHandler)); err != nil || !HasSlots(p) {
		t.Errorf("got %v, slots %t, want a Postgres", err, HasSlots(p))
	} else if _, ok := s.(*postgres.Source); !ok {
		t.Errorf("got %T, want a Postgres", s)
	}

	p = config.Pipeline{
		Name: "shop", MySQL: mysql.Config{Flavour: mysql.MariaDB, URL: "mysql://cdc@db/", ServerID: 7400},
	}
	if s, err := New(cfg, p, rules, false, slog.New(slog.DiscardHandler)); err != nil || HasSlots(p) {
		t.Errorf("got %v, slots %t, want a MariaDB without slots", err, HasSlots(p))
	} else if _, ok := s.(*mysql.Source); !ok {
		t.Errorf("got %T, want a MySQL source", s)
	} else if dir := tempDirOf(s); dir != filepath.Join("data", "c") {
		t.Errorf("got the directory %q, want that of the node", dir)
	}
}

// tempDirOf returns the directory in which a MySQL source keeps its dumps.
func tempDirOf(source any) string {
	return reflect.ValueOf(source).Elem().FieldByName("dumps").Elem().FieldByName("tempDir").String()
}
