package program

import (
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func TestNewKafkasync_WritesFileThatKafkasyncAccepts(t *testing.T) {
	const query = `SELECT id, '<"a"> & b' AS name FROM t`

	for _, nodes := range [][]string{nil, {"a", "b", "c"}} {
		k, err := NewKafkasync(t.Context(), "kafkasync", t.TempDir(), Config{
			Name:  "shop",
			Nodes: nodes,
			Token: Token,
			Kafka: Keys{"brokers": []string{"127.0.0.1:9092"}, "config": Keys{}},
			Pipeline: Keys{
				"source":        Keys{"postgres": Keys{"url": "postgres://app@127.0.0.1/shop"}},
				"backfill_rate": "20000",
			},
			Stores: []Keys{{
				"name": "search", "table": "public.t", "query": query,
				"opensearch": Keys{"url": "http://127.0.0.1:9200", "index": "t"},
			}},
		})
		if err != nil {
			t.Fatal(err)
		}

		c, err := config.Load(filepath.Join(k.dir, "kafkasync.yaml"))
		if err != nil {
			t.Fatal(err)
		}

		address := c.HTTP.Listen
		if nodes != nil {
			address = c.Cluster.Nodes[0].HTTP
		}
		if address != k.Address() || c.Pipelines[0].Name != "shop" || c.Stores[0].Query != query {
			t.Errorf("got the address %s, the pipeline %s and the query %s, want %s, shop and %s",
				address, c.Pipelines[0].Name, c.Stores[0].Query, k.Address(), query)
		}
	}
}
