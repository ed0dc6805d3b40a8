package nodes

import (
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/sim"
)

func TestMetrics_LeaderNamesNodeThatItCannotReach(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		membersWith := func(node, value string) (ids []string) {
			sample := regexp.MustCompile(`kafkasync_member_reachable{member="(\w+)"} ` + value)
			for _, match := range sample.FindAllSubmatch(s.RawRequest(node, http.MethodGet, "/metrics", nil), -1) {
				ids = append(ids, string(match[1]))
			}
			return ids
		}

		dead := s.Status().Cluster.Leader
		if got := membersWith(dead, "1"); len(got) != 3 {
			s.T.Errorf("got the reachable nodes %q, want all three", got)
		}

		s.Kill(dead)
		sim.Sleep(time.Minute) // in which nobody asks for the status

		var got []string
		for id := range s.Running {
			got = append(got, membersWith(id, "0")...)
		}
		if !slices.Equal(got, []string{dead}) {
			s.T.Errorf("got the unreachable nodes %q, want %s, from one node", got, dead)
		}
	})
}
