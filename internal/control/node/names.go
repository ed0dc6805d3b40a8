package node

import (
	"log/slog"
	"slices"

	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/naming"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// newNames returns what keeps the rules of a pipeline's tables through their renames.
func (n *Node) newNames(pipeline string, router *route.Router, db naming.Catalog, storage naming.Storage, log *slog.Logger) *naming.Keeper {
	return naming.New(naming.Config{
		Router:       router,
		Catalog:      db,
		Storage:      storage,
		IsStoreTable: storeStateOfPipeline{n, pipeline}.isStoreTable,
		Inherits:     func() bool { return n.raft.Inheritance(pipeline) != state.InheritsNothing },
		HasConsumers: !n.cfg.Embedded,
		Logger:       log,
	})
}

func (p storeStateOfPipeline) isStoreTable(table string) bool {
	return slices.ContainsFunc(p.Generations(), func(gen dependency.Generation) bool {
		return source.IsAmongTables(table, []string{gen.Table})
	})
}
