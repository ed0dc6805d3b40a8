package database

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestEngine_ChosenByPipelineConfig(t *testing.T) {
	cfg := &config.Config{Name: "sync", NodeID: "c", DataDir: "data", Cluster: config.Cluster{Nodes: []config.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}}}}
	rules, err := route.New("shop", []route.Rule{{Match: "shop.*", Topic: "{table}"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	o := openOptions{Pipeline: "shop", Application: applicationName(cfg, "shop"), Node: "c", Selector: rules, Logger: slog.New(slog.DiscardHandler)}
	kind := engineOf(cfg, config.Pipeline{Postgres: postgres.Config{URL: "postgres://cdc@db/shop", Slot: "s", Publication: "p"}})
	if s, err := kind.open(o); err != nil || !kind.hasSlots() {
		t.Errorf("got %v, slots %t, want a Postgres", err, kind.hasSlots())
	} else if _, ok := s.(*postgres.Source); !ok {
		t.Errorf("got %T, want a Postgres", s)
	}
	kind = engineOf(cfg, config.Pipeline{MySQL: mysql.Config{Flavour: mysql.MariaDB, URL: "mysql://cdc@db/", ServerID: 7400}})
	if of, _ := kind.(mysqlEngine); of.dir != filepath.Join("data", "c") {
		t.Errorf("got the folder %q, want that of the node", of.dir)
	}
	if s, err := kind.open(o); err != nil || kind.hasSlots() {
		t.Errorf("got %v, slots %t, want a MariaDB without slots", err, kind.hasSlots())
	} else if _, ok := s.(*mysql.Source); !ok {
		t.Errorf("got %T, want a MySQL's", s)
	}
}
