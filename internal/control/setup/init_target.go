package setup

import (
	"context"
	"log/slog"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// checkDestination makes a test write to a new store's Postgres table, and returns findings with
// any missing CREATE TABLE and GRANT statements. For a search index, it returns those about
// geometry columns. It is needed only when init adds a store to an existing config file; for a new
// file, Check reports the same findings.
func (s *draftStore) checkDestination(ctx context.Context, cfg config.Config, p config.Pipeline) []Finding {
	kind := s.kind()
	if !kind.Exact && kind.Settings == nil {
		return nil
	}

	target := targets.Config{Kind: s.Target}
	target.Set("url", s.targetURL())
	target.Set("table", targets.StarterSchema+"."+s.Name)
	target.Set("index", s.Name)

	one := s.asConfigured(&p)
	one.Target = target
	one.Embed = s.Embed.embeddingConfigs()
	cfg.Stores = []config.Store{*one}

	opened, err := worker.Open(&cfg, slog.New(slog.DiscardHandler))
	defer opened.Close(ctx) //nolint:staticcheck // also after an error: the source may be open

	if !kind.Exact {
		if err != nil {
			return nil
		}
		return inPipeline("", checkSpatialColumns(ctx, &opened.All[0], p.MySQL.Flavour))
	}

	if err == nil {
		err = opened.All[0].Target.Writer.TryWrite(ctx, embedSampleDocument(ctx, &opened.All[0]))
	}
	if err != nil {
		return []Finding{{Finding: kafkasync.FindingOf(finding.StoreTarget, err)}}
	}
	return nil
}
