package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

// Execute sends a command that must succeed to a node, and returns its result.
func (s *Cluster) Execute(id, path string, command api.Command) api.Result {
	s.T.Helper()
	var answer struct {
		api.Result

		Error string `json:"error"`
	}

	s.Request(id, http.MethodPost, "/api/"+path, command, &answer)
	if answer.Error != "" {
		s.T.Fatalf("%s on node %s: got %q, want the command accepted", path, id, answer.Error)
	}
	return answer.Result
}

// Roles returns the leader and the other running nodes.
func (s *Cluster) Roles() (leader string, followers []string) {
	s.T.Helper()
	leader = s.Status().Cluster.Leader
	return leader, slices.DeleteFunc(slices.Sorted(maps.Keys(s.Running)), func(id string) bool { return id == leader })
}

// ExpectText fails the test unless got contains each wanted text.
func (s *Cluster) ExpectText(what, got string, want ...string) {
	s.T.Helper()
	for _, part := range want {
		if !strings.Contains(got, part) {
			s.T.Errorf("%s: got %q, want %q in it", what, got, part)
		}
	}
}

// MustCommand sends a command that must be accepted.
func (s *StoreCluster) MustCommand(path string, command api.Command) {
	s.T.Helper()
	if refusal := s.Command(path, command); refusal != "" {
		s.T.Fatalf("%s: got %q, want the command accepted", path, refusal)
	}
}

// Request sends an HTTP request to a node, and decodes the response into answer.
func (s *Cluster) Request(id, method, path string, body, answer any) {
	s.T.Helper()
	if err := json.Unmarshal(s.RawRequest(id, method, path, body), answer); err != nil {
		s.T.Fatal(err)
	}
}

// RawRequest sends an HTTP request to a node, and returns the body of the response.
func (s *Cluster) RawRequest(id, method, path string, body any) []byte {
	s.T.Helper()
	text, err := json.Marshal(body)
	if err != nil {
		s.T.Fatal(err)
	}

	req, err := http.NewRequestWithContext(s.T.Context(), method, "http://"+id+":7480"+path, bytes.NewReader(text))
	if err != nil {
		s.T.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+s.Token)

	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return s.Network.Dialer("")(ctx, address)
	}
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()

	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	return answer
}

// StatusOf returns the status as one node reports it.
func (s *Cluster) StatusOf(id string) (status api.Status) {
	s.T.Helper()
	s.Request(id, http.MethodGet, "/api/status", nil, &status)
	return status
}

// Status returns the status from the first node that knows a leader, or from the last node.
func (s *Cluster) Status() (status api.Status) {
	s.T.Helper()
	for _, id := range slices.Sorted(maps.Keys(s.Running)) {
		status = s.StatusOf(id)
		if status.Cluster.Leader != "" {
			break
		}
	}
	return status
}

// Events returns the events that the first running node knows.
func (s *Cluster) Events() (all []api.Event) {
	s.T.Helper()
	s.Request(slices.Min(slices.Collect(maps.Keys(s.Running))), http.MethodGet, "/api/events", nil, &all)
	return all
}

// Command sends an operator's command to a follower, if the cluster has any. It returns the error
// of a refusal, or "".
func (s *Cluster) Command(path string, command api.Command) string {
	s.T.Helper()
	nodes := slices.Sorted(maps.Keys(s.Running))
	if len(s.members) > 1 {
		leader := s.Status().Cluster.Leader
		nodes = slices.DeleteFunc(nodes, func(id string) bool { return id == leader })
	}

	var failure api.Failure
	s.Request(nodes[0], http.MethodPost, "/api/"+path, command, &failure)
	return failure.Error
}

// Await polls the status until it meets a condition, and returns how long that took.
func (s *Cluster) Await(timeout time.Duration, what string, met func(api.Status) bool) time.Duration {
	s.T.Helper()
	for began := time.Now(); ; Sleep(250 * time.Millisecond) {
		status := s.Status()
		if met(status) {
			return time.Since(began)
		}
		if time.Since(began) > timeout {
			s.T.Fatalf("got %+v after %s, want %s", status, timeout, what)
		}
	}
}

// IsStreaming reports whether the pipeline streams.
func IsStreaming(status api.Status) bool { return status.Pipelines[0].State == "streaming" }

// IsHealthy reports whether the verdict is "All is well".
func IsHealthy(status api.Status) bool {
	return strings.HasPrefix(health.Evaluate(&status, time.Now()).Text, "All is well")
}
