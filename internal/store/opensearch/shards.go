package opensearch

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// shardsKey is the key in an index's _meta that holds its shardHistories.
const shardsKey = "kafkasync_shards"

// shardHistories detects the loss of a shard. The data loss counter cannot: it is in the cluster
// state, which outlives the shards.
//
// A shard keeps its history UUID through restarts, relocations and the promotion of a replica. It
// gets a new one if it is allocated empty or from a stale copy, or restored from a snapshot.
type shardHistories struct {
	Index   string            `json:"index"`   // the UUID; a copy of the index has other histories
	History map[string]string `json:"history"` // by the number of the shard
}

// checkShards returns target.ErrDataLost if a shard has another history than _meta records.
// Otherwise it returns the recorded histories, with those of the shards that are new to it.
func (ix *Index) checkShards(ctx context.Context, index *indexInfo) (shardHistories, error) {
	var known shardHistories
	uuid := index.Settings.Index.UUID
	if json.Unmarshal(index.Mappings.Meta[shardsKey], &known) != nil || known.Index != uuid {
		known = shardHistories{Index: uuid}
	}

	now, err := ix.readHistories(ctx, index.name)
	for shard, history := range now {
		if was := known.History[shard]; was != "" && was != history {
			return known, target.ErrDataLost
		}
	}
	if len(now) < len(known.History) && len(now) > 0 {
		ix.outage.note()
	}

	maps.Copy(now, known.History)
	known.History = now
	return known, err
}

// readHistories returns the history UUID of each primary shard that is running. It returns none if
// the engine does not offer them, as Elastic Serverless does not.
func (ix *Index) readHistories(ctx context.Context, index string) (map[string]string, error) {
	var stats struct {
		Indices map[string]struct {
			Shards map[string][]struct {
				Routing struct {
					State   string
					Primary bool
				}
				Commit struct {
					Data struct {
						History string `json:"history_uuid"`
					} `json:"user_data"`
				}
			}
		}
	}
	const path = "/_stats/store?level=shards&filter_path=**.routing.state,**.routing.primary,**.user_data.history_uuid"
	err := ix.client.Send(ctx, http.MethodGet, engine.Path(index, path), nil, &stats)
	if engine.IsRefusal(err) {
		err = nil
	}

	histories := map[string]string{}
	for shard, copies := range stats.Indices[index].Shards {
		for _, c := range copies {
			if c.Routing.Primary && c.Routing.State != "INITIALIZING" && c.Commit.Data.History != "" {
				histories[shard] = c.Commit.Data.History
			}
		}
	}
	return histories, err
}

// recordShards records the histories of a new index. Later, they are only recorded together with
// the data loss counter: a second writer of _meta could set that counter back.
func (ix *Index) recordShards(ctx context.Context, generation string) error {
	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil || index.Mappings.Meta[shardsKey] != nil {
		return err
	}
	shards, err := ix.checkShards(ctx, index)
	if err != nil {
		return err
	}
	return ix.putMeta(ctx, index, shardsKey, shards)
}

// shardOutage remembers when a shard was last found unavailable.
type shardOutage struct{ at atomic.Pointer[time.Time] }

func (o *shardOutage) note() { o.at.Store(new(time.Now())) }

// bulkTimeout returns how long the engine may hold a bulk request for an unavailable shard, and so
// one of the store's writers. It is not always short, because it also bounds mapping updates.
func (o *shardOutage) bulkTimeout() string {
	if at := o.at.Load(); at != nil && time.Since(*at) < 30*time.Second {
		return "100ms"
	}
	return "10s"
}
