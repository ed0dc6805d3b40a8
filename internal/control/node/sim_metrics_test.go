package node_test

import (
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"
)

func TestMetrics_LeaderNamesNodeThatItCannotReach(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		membersWith := func(node, value string) (ids []string) {
			sample := regexp.MustCompile(`kafkasync_member_reachable{member="(\w+)"} ` + value)
			for _, match := range sample.FindAllSubmatch(s.rawRequest(node, http.MethodGet, "/metrics", nil), -1) {
				ids = append(ids, string(match[1]))
			}
			return ids
		}

		dead := s.status().Cluster.Leader
		if got := membersWith(dead, "1"); len(got) != 3 {
			s.t.Errorf("got the reachable nodes %q, want all three", got)
		}

		s.kill(dead)
		sleep(time.Minute) // in which nobody asks for the status

		var got []string
		for id := range s.running {
			got = append(got, membersWith(id, "0")...)
		}
		if !slices.Equal(got, []string{dead}) {
			s.t.Errorf("got the unreachable nodes %q, want %s, from one node", got, dead)
		}
	})
}
