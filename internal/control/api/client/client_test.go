package client

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestDialAddress_ReplacesWildcardWithLoopback(t *testing.T) {
	for listen, want := range map[string]string{
		"127.0.0.1:7480": "127.0.0.1:7480", ":7480": "127.0.0.1:7480", "0.0.0.0:1": "127.0.0.1:1", "[::]:1": "[::1]:1",
		"node.example:7480": "node.example:7480", "nonsense": "nonsense",
	} {
		if got := dialAddress(listen); got != want {
			t.Errorf("%s: got %s, want %s", listen, got, want)
		}
	}
}

// After two of three nodes were replaced with empty ones, only the surviving member can report that
// no leader will be elected.
func TestStatus_PrefersNodeThatHasJoinedCluster(t *testing.T) {
	serve := func(clusterID string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if err := json.NewEncoder(w).Encode(api.Status{Cluster: api.Cluster{ID: clusterID}}); err != nil {
				t.Error(err)
			}
		}))
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	member, empty := serve("6c1e"), serve("")

	for _, addresses := range [][]string{{member, empty, empty}, {empty, member, empty}, {empty, empty, member}} {
		c, err := New(config.HTTP{}, addresses...)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := c.Status(t.Context()); err != nil || got.Status.Cluster.ID != "6c1e" {
			t.Errorf("got %+v, %v, want the answer of the member", got.Status.Cluster, err)
		}
	}
}
