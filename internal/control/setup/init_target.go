package setup

import (
	"context"
	"log/slog"
	"os"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/internal/store/worker"
)

// checkDestinationTable tries a write to the table that a new store will write to, and returns
// findings with the CREATE TABLE and GRANT statements that are missing. It is for a store that init
// adds to an existing config file; for a new file, Check reports them.
func (s *draftStore) checkDestinationTable(ctx context.Context, cfg config.Config, p config.Pipeline) []Finding {
	if kind, _ := targets.Find(s.Target); !kind.Exact {
		return nil
	}
	target := targets.Config{Kind: s.Target}
	target.Set("url", os.ExpandEnv(s.URL))
	target.Set("table", targets.StarterSchema+"."+s.Name)
	cfg.Stores = []config.Store{{Name: s.Name, Pipeline: p.Name, Table: s.Table, Query: s.Query, Target: target, Embed: s.Embed.embeddingConfigs()}}
	opened, err := worker.Open(&cfg, slog.New(slog.DiscardHandler))
	if err == nil {
		err = opened.All[0].Target.Writer.TryWrite(ctx, embedSampleDocument(ctx, &opened.All[0]))
	}
	opened.Close(ctx) // also after an error: the source may be open
	if err == nil {
		return nil
	}
	return []Finding{{Finding: kafkasync.FindingOf("S03", err)}}
}
