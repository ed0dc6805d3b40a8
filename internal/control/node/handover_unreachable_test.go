package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

// newPartitionedCluster returns three nodes, led by a, with the pipelines shop (waiting) and audit
// (streaming).
func newPartitionedCluster(unreached ...string) *fakeCluster {
	t := []string{"t"}
	f := newFakeCluster(map[string][]string{"a": t, "b": t, "c": t})
	f.covered["shop"], f.covered["audit"] = t, t
	for id, n := range f.nodes {
		audit := f.waitingPipeline(id, "audit", t)
		audit.Status.SetState(pipeline.Streaming, nil)
		n.pipelines = append(n.pipelines, audit)
		n.report.Pipelines = n.pipelines
	}
	for _, one := range unreached {
		f.unreached[one] = true
	}
	return f
}

// runHandoverChecks runs a node's handover checks at their normal interval for the given time, and reports
// whether any found a reason to hand over.
func (f *fakeCluster) runHandoverChecks(t *testing.T, id string, long time.Duration) (had bool) {
	t.Helper()
	for until := time.Now().Add(long); time.Now().Before(until); {
		pause := handoverEvery
		if f.nodes[id].handover.transferLeadershipIfNeeded(t.Context()) {
			had, pause = true, handoverRetryAfter
		}
		time.Sleep(pause) //nolint:forbidigo // the bubble's time
	}
	return had
}

func TestHandover_PrefersNodeThatReachesServers(t *testing.T) {
	tests := []struct {
		name      string
		unreached []string
		prepare   func(f *fakeCluster)
		to        []string
		wantLog   string // in the log; "" if nothing
	}{
		{"all answer", nil, nil, nil, ""},
		{
			"the database does not",
			[]string{"a shop"},
			nil,
			[]string{"b"},
			`the database or Kafka is unreachable from this node: transferring leadership to a node that can connect" node=a unreached="the database of pipeline shop" to=b`,
		},
		{"Kafka does not", []string{"a Kafka"}, nil, []string{"b"}, "unreached=Kafka to=b"},
		{
			"neither does",
			[]string{"a Kafka", "a shop", "a audit"},
			nil,
			[]string{"b"},
			`unreached="Kafka and the database of pipeline shop" to=b`,
		},
		{
			"Kafka does not, and a pipeline was removed and not dropped",
			[]string{"a Kafka"},
			func(f *fakeCluster) { f.covered["old"] = []string{"t"} },
			[]string{"b"},
			"unreached=Kafka to=b",
		},
		{"nor do they answer b", []string{"a Kafka", "a shop", "b Kafka"}, nil, []string{"c"}, "to=c"},
		{"Kafka does not, and b lacks the database", []string{"a Kafka", "b shop"}, nil, []string{"c"}, "to=c"},
		{
			"they answer nobody",
			[]string{"a shop", "b shop", "c shop"},
			nil, nil,
			`no other node can take over as leader" node=a unreached="the database of pipeline shop" reason="node b cannot reach the database of pipeline shop; node c cannot reach`,
		},
		{
			"part of them answers another",
			[]string{"a Kafka", "a shop", "b Kafka", "c shop"},
			nil, nil, "node b cannot reach Kafka; node c cannot reach the database of pipeline shop",
		},
		{
			"another would lose what this one reaches",
			[]string{"a shop", "b audit", "c audit"},
			nil, nil, "node b cannot reach the database of pipeline audit; node c cannot reach",
		},
		{"another database does not, of a pipeline that streams still", []string{"a audit"}, nil, nil, ""},
		{
			"a node does not answer",
			[]string{"a shop"},
			func(f *fakeCluster) { f.gone["b"] = true },
			[]string{"c"},
			"to=c",
		},
		{"a file lacks what is covered", []string{"a shop"}, func(f *fakeCluster) {
			f.nodes["b"].pipelines[0].Unmentioned = func(all []string) []string { return all }
		}, []string{"c"}, "to=c"},
		{"a file has no such pipeline", []string{"a shop"}, func(f *fakeCluster) {
			f.covered["shop"] = nil
			f.nodes["b"].report.Pipelines = f.nodes["b"].pipelines[1:]
		}, []string{"c"}, "to=c"},
		{
			"who is reached does not vote",
			[]string{"a shop", "b shop"},
			func(f *fakeCluster) { f.roles["c"] = "learner" }, nil, "no other node can take over as leader",
		},
		{
			"who is reached does not accept leadership",
			[]string{"a shop", "c shop"},
			func(f *fakeCluster) { f.transferErr = errors.New("too far behind") },
			[]string{"b"},
			"the leadership transfer to node b failed: too far behind; node c cannot reach",
		},
		{"another node leads", []string{"a shop"}, func(f *fakeCluster) { f.leader = "b" }, nil, ""},
		{
			"its pipeline streams",
			[]string{"a shop"},
			func(f *fakeCluster) { f.nodes["a"].pipelines[0].Status.SetState(pipeline.Streaming, nil) }, nil, "",
		},
		{
			"its pipeline has stopped",
			[]string{"a shop"},
			func(f *fakeCluster) { f.nodes["a"].pipelines[0].Status.SetState(pipeline.Stopped, errors.New("gone")) },
			nil, "",
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newPartitionedCluster(tt.unreached...)
				if tt.prepare != nil {
					tt.prepare(f)
				}

				if f.runHandoverChecks(t, "a", reachCheckAfter) {
					t.Error("got a handover before the pipeline has waited long enough, want none")
				}

				f.runHandoverChecks(t, "a", time.Second)
				got := f.log.String()
				if !slices.Equal(f.transferred, tt.to) || !strings.Contains(got, tt.wantLog) ||
					(tt.wantLog == "") != (got == "") {
					t.Errorf("got transfers to %q and the log %q, want %q and %q",
						f.transferred, got, tt.to, tt.wantLog)
				}

				const takeover = `msg="this node takes over leadership from a node that cannot reach ` +
					`the database or Kafka"`
				if len(tt.to) > 0 && !strings.Contains(got, takeover+" node="+tt.to[0]+" instead_of=a") {
					t.Errorf("got the log %q, want a line from node %s too", got, tt.to[0])
				}

				if f.leader != "a" {
					return
				}
				f.runHandoverChecks(t, "a", time.Minute)

				const line = "no other node can take over as leader"
				if again := f.log.String(); strings.Count(again, line) != strings.Count(got, line) {
					t.Errorf("got the log %q, want the line once", again)
				}
			})
		})
	}
}

// Runs that are slow to end must not keep leadership on a node that cannot reach the servers.
func TestHandover_AcceptsTransferThatCompletesAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPartitionedCluster("a Kafka", "a shop")
		f.transferErr = context.DeadlineExceeded
		n := f.nodes["a"]
		transfer := n.handover.transfer
		n.handover.transfer = func(ctx context.Context, to string) error {
			<-ctx.Done()
			time.AfterFunc(time.Second, func() {
				f.mu.Lock()
				defer f.mu.Unlock()
				f.leader = to
			})
			return fmt.Errorf("which may still happen: %w", transfer(ctx, to))
		}

		f.runHandoverChecks(t, "a", reachCheckAfter+time.Second)
		got := f.log.String()
		if f.leader != "b" || !slices.Equal(f.transferred, []string{"b"}) ||
			strings.Contains(got, "no other node can take over as leader") {
			t.Errorf("got the leader %s after transfers to %q and the log %q, want b, and no other node asked",
				f.leader, f.transferred, got)
		}
	})
}

func TestHandover_LeadershipDoesNotFlapBetweenNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPartitionedCluster("a Kafka", "c Kafka")
		f.runHandoverChecks(t, "a", reachCheckAfter+time.Second)

		// Now a can reach Kafka and b cannot, and b checks immediately.
		f.unreached = map[string]bool{"b Kafka": true, "c Kafka": true}
		if !f.runHandoverChecks(t, "b", reachCheckInterval-handoverRetryAfter) ||
			!slices.Equal(f.transferred, []string{"b"}) {
			t.Fatalf("got transfers to %q, want b to notice the outage, and keep leadership for a while", f.transferred)
		}

		f.runHandoverChecks(t, "b", 3*handoverRetryAfter)
		if !slices.Equal(f.transferred, []string{"b", "a"}) {
			t.Fatalf("got transfers to %q, want leadership back on a, which reaches Kafka", f.transferred)
		}

		// While no node can reach Kafka, no node has a reason to hand over.
		f.unreached["a Kafka"] = true
		f.runHandoverChecks(t, "a", 10*time.Minute)
		if !slices.Equal(f.transferred, []string{"b", "a"}) {
			t.Errorf("got transfers to %q, want no more", f.transferred)
		}
	})
}

func TestStatus_NamesNodesThatCannotReachServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPartitionedCluster("a Kafka", "b Kafka", "c Kafka", "a shop")
		expectErrors := func(want ...string) {
			t.Helper()
			for i, p := range f.nodes["b"].report.Status(t.Context()).Pipelines {
				if p.Error != want[i] {
					t.Errorf("got %q of pipeline %s, want %q", p.Error, p.Name, want[i])
				}
			}
		}

		expectErrors("a table is not mentioned", "")

		f.runHandoverChecks(t, "a", reachCheckAfter+time.Second)
		expectErrors("node a: Kafka is unreachable; and shop is unreachable", "")

		maps.DeleteFunc(f.unreached, func(one string, _ bool) bool { return one != "a shop" })
		f.runHandoverChecks(t, "a", handoverRetryAfter)
		if f.leader != "b" {
			t.Fatalf("got the leader %s, want b", f.leader)
		}
		expectErrors("a table is not mentioned", "")
	})
}

func TestHandover_HoldingTimeDoublesWhileHandoversRecur(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPartitionedCluster()
		for end := time.Now().Add(15 * time.Minute); time.Now().Before(end); {
			f.unreached = map[string]bool{f.leader + " shop": true}
			f.runHandoverChecks(t, f.leader, time.Second)
		}

		// The first at once, and the others after 30 s and 1, 2 and 4 minutes.
		if got := len(f.transferred); got != 5 {
			t.Errorf("got %d transfers, want 5", got)
		}
	})
}
