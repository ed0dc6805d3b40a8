package stores

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The labels of the rows about the background comparison of all documents with the database.
const (
	passTime    = "a background pass, s"
	passWork    = "its work by its own account, s"
	passShare   = "that work, % of the time"
	serverShare = "statement time in Postgres and search time in OpenSearch, % of the time"
)

// backgroundScenarios returns a scenario for each value of background_share in a list.
func backgroundScenarios(shares string) []scenario {
	return slicesx.Map(strings.Split(shares, ","), func(share string) scenario {
		store := shop.Store{BackgroundShare: share}
		return scenario{"`background_share: " + share + "`", afterLoad(store.Start, (*trial).measureBackgroundPass)}
	})
}

// measureBackgroundPass waits for the store's first background pass, and records its duration and
// cost.
func (t *trial) measureBackgroundPass(ctx context.Context) error {
	before, err := t.serverSeconds(ctx)
	if err != nil {
		return err
	}

	var pass *api.Reconciliation
	err = t.Node.Await(ctx, time.Second, func() (bool, error) {
		store, err := t.Node.Store(ctx)
		if store == nil {
			return false, err
		}

		pass = store.Reconciliation
		return pass != nil && pass.AgeSeconds >= 0, nil
	})
	if err != nil {
		return fmt.Errorf("waiting for a background pass: %w", err)
	}
	if pass.Checked != int64(t.Products) || pass.Written+pass.Deleted > 0 {
		return fmt.Errorf("got the pass %+v, want %d equal documents", pass, t.Products)
	}

	after, err := t.serverSeconds(ctx)
	t.got[passTime] = pass.DurationSeconds
	t.got[passWork] = pass.WorkSeconds
	t.got[passShare] = 100 * pass.WorkSeconds / pass.DurationSeconds
	t.got[serverShare] = 100 * (after - before) / pass.DurationSeconds
	return err
}

// serverSeconds returns the time that Postgres has spent on statements in the shop's database, plus
// the time that OpenSearch has spent on searches. Both come from the servers' own statistics.
func (t *trial) serverSeconds(ctx context.Context) (float64, error) {
	var millis float64
	if err := t.Scan(ctx, &millis, "SELECT active_time FROM pg_stat_database WHERE datname = current_database()"); err != nil {
		return 0, err
	}

	var stats struct {
		All struct {
			Total struct {
				Search struct {
					Query float64 `json:"query_time_in_millis"`
					Fetch float64 `json:"fetch_time_in_millis"`
				}
			}
		} `json:"_all"`
	}
	err := t.Get(ctx, "/_stats/search", &stats)

	searches := stats.All.Total.Search
	return (millis + searches.Query + searches.Fetch) / 1000, err
}
