package client

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// slowNode responds to a request for the status after a delay.
type slowNode struct {
	delay  time.Duration
	leader string
}

// slowNodes is an HTTP transport to nodes, by address.
type slowNodes map[string]slowNode

func (nodes slowNodes) RoundTrip(r *http.Request) (*http.Response, error) {
	node := nodes[r.URL.Host]
	if !wait.For(r.Context(), node.delay) {
		return nil, r.Context().Err()
	}

	body, err := json.Marshal(api.Status{Cluster: api.Cluster{Leader: node.leader}})
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, err
}

func TestStatus_WaitsForStalledNodeButNotForFrozenNode(t *testing.T) {
	alone := slowNode{}
	stalled := slowNode{2 * time.Second, "c"}
	frozen := slowNode{time.Hour, "c"}

	for _, tt := range []struct {
		name   string
		nodes  slowNodes
		leader string
		took   time.Duration
	}{
		{
			"only a stalled node knows the leader",
			slowNodes{"a:1": alone, "b:1": alone, "c:1": stalled},
			"c", 2 * time.Second,
		},
		{"two nodes are frozen", slowNodes{"a:1": frozen, "b:1": alone, "c:1": frozen}, "", 6500 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, err := New(config.HTTP{}, "a:1", "b:1", "c:1")
			if err != nil {
				t.Fatal(err)
			}
			c.HTTP.Transport = tt.nodes

			began := time.Now()
			got, err := c.Status(t.Context())

			if took := time.Since(began); err != nil || got.Status.Cluster.Leader != tt.leader || took != tt.took {
				t.Errorf("%s: got the leader %q, %v after %s, want %q after %s",
					tt.name, got.Status.Cluster.Leader, err, took, tt.leader, tt.took)
			}
		})
	}
}
