package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/admin"
	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// fakeCluster is a set of nodes with a fake Raft and no network. Node a leads unless leader says
// otherwise.
type fakeCluster struct {
	leader  string
	roles   map[string]string // roles other than leader or follower
	nodes   map[string]*Node
	gone    map[string]bool // nodes that do not respond
	covered map[string][]string
	gaps    []source.Gap
	// The last log entry that each node has applied, and the last one that it knows to be
	// committed.
	applied, committed map[string]uint64

	// The servers that a node cannot reach, as "a Kafka" or "a shop".
	unreached map[string]bool

	mu                sync.Mutex // also guards leader in tests that change it concurrently
	transferred       []string
	transferErr       error // the error of Transfer
	closesConnections bool  // a gone node accepts connections and then closes them
	log               bytes.Buffer
}

// newFakeCluster creates nodes whose rules mention these tables of the pipeline shop.
func newFakeCluster(mentioned map[string][]string) *fakeCluster {
	f := &fakeCluster{
		leader:    "a",
		roles:     map[string]string{},
		nodes:     map[string]*Node{},
		gone:      map[string]bool{},
		covered:   map[string][]string{},
		applied:   map[string]uint64{},
		committed: map[string]uint64{},
		unreached: map[string]bool{},
	}

	for id, tables := range mentioned {
		pipelines := supervisor.Pipelines{f.waitingPipeline(id, "shop", tables)}
		peers := fakePeers{f, id}
		log := slog.New(slog.NewTextHandler(&f.log, nil)).With("node", id)
		delays := &admintest.FakeDelayers{}
		report := status.New(status.Config{
			Peers: peers, CheckReady: peers.ready, Address: id + ":7480",
			Pipelines: pipelines, Delays: delays, Stores: admintest.NoStores{},
			ReachKafka: func(context.Context) error { return f.probeResult(id, "Kafka") },
		})
		f.nodes[id] = &Node{
			log: log, pipelines: pipelines, report: report,
			operator: &admin.Operator{
				Peers: peers, Membership: peers, Pipelines: pipelines, Delays: delays, Logger: log,
			},
			handover: &leadershipHandover{report: report, transfer: peers.TransferLeadership, log: log},
		}
	}
	return f
}

// waitingPipeline returns a node's pipeline in the waiting state.
func (f *fakeCluster) waitingPipeline(id, name string, tables []string) supervisor.Pipeline {
	status := pipeline.NewStatus(name)
	status.SetState(pipeline.Waiting, errors.New("a table is not mentioned"))
	mentions := func(table string) bool { return slices.Contains(tables, table) }
	log := &admintest.Source{Memory: sourcetest.NewMemory(1, func(sourcetest.HookPoint) error { return nil })}
	log.ReachError = func() error { return f.probeResult(id, name) }
	return supervisor.Pipeline{
		Name: name, Status: status, Captures: mentions, Source: log,
		Router: &route.Router{}, Supervisor: &supervisor.Supervisor{},
		Unmentioned: func(tables []string) []string { return slices.DeleteFunc(slices.Clone(tables), mentions) },
		Backfills:   &raftstore.Repository{Pipeline: name, Mode: backfill.All, Raft: fakePeers{f, id}},
	}
}

// probeResult returns the result of a node's probe of a server.
func (f *fakeCluster) probeResult(id, server string) error {
	if f.unreached[id+" "+server] {
		return &kafkasync.Fault{Class: kafkasync.Wait, What: server + " is unreachable", Unreachable: true}
	}
	return nil
}

// fakePeers is the fakeCluster as seen by one of its nodes.
type fakePeers struct {
	*fakeCluster

	id string
}

func (f fakePeers) ready() error {
	if f.leader == "" && f.closesConnections {
		return fmt.Errorf("%w, and node a cannot be queried: %w", raftstate.ErrNoLeader, raftstate.ErrHungUp)
	}
	if f.leader == "" && f.role(f.id) != "starting" {
		return fmt.Errorf("%w: a majority cannot be reached, or they vote", raftstate.ErrNoLeader)
	}
	if f.role(f.id) == "starting" {
		return errors.New("waiting to form the cluster")
	}
	return nil
}

func (f fakePeers) role(id string) string {
	switch role := f.roles[id]; {
	case role != "":
		return role
	case id == f.leader:
		return "leader"
	default:
		return "follower"
	}
}

func (f fakePeers) Status() raftstate.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := raftstate.Status{
		ClusterID: "6c1e", ID: f.id, Role: f.role(f.id), Leader: f.leader,
		Applied: f.applied[f.id], Committed: f.committed[f.id],
	}

	for _, id := range []string{"a", "b", "c"} {
		if f.nodes[id] != nil || f.roles[id] != "" {
			s.Nodes = append(s.Nodes, raftstate.Member{ID: id, Address: id + ":7400", Role: f.role(id)})
		}
	}

	for name, tables := range f.covered {
		p := raftstate.Pipeline{Name: name, Holder: f.leader, Gaps: f.gaps}
		for _, table := range tables {
			p.Covered = append(p.Covered, source.Coverage{Table: table})
		}
		s.Pipelines = append(s.Pipelines, p)
	}
	return s
}

func (f fakePeers) ConfirmLeadership(context.Context) error {
	if f.Status().Leader != f.id {
		return raftstate.ErrLeadershipLost
	}
	return nil
}

func (f fakePeers) AskLeader(ctx context.Context, payload []byte) ([]byte, error) {
	if f.leader == "" {
		return nil, raftstate.ErrNoLeader
	}
	return f.AskNode(ctx, f.leader, payload)
}

func (f fakePeers) AskNode(ctx context.Context, id string, payload []byte) ([]byte, error) {
	if f.gone[id] {
		return nil, fmt.Errorf("asking node %q: %w", id, syscall.ECONNREFUSED)
	}
	return f.nodes[id].handlePeerRequest(ctx, payload)
}

func (f fakePeers) AddMember(_ context.Context, p raftstate.Peer) error {
	f.roles[p.ID] = "awaited"
	return nil
}

func (f fakePeers) RemoveMember(_ context.Context, id string) error {
	delete(f.nodes, id)
	return nil
}

func (fakePeers) SaveBackfill(
	_ context.Context, _ string, f raftstate.Backfill, _ []source.Gap,
) (raftstate.Backfill, error) {
	return f, errors.New("this fleet stores no backfills")
}

func (f fakePeers) TransferLeadership(_ context.Context, to string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.transferred = append(f.transferred, to)
	if f.transferErr == nil {
		f.leader = to
	}
	return f.transferErr
}

func TestStatus_FollowerReportsWholeCluster(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	f.covered["shop"] = []string{"t"}
	f.gone["c"] = true
	f.roles["b"] = "follower"
	f.nodes["a"].pipelines[0].Status.SetState(pipeline.Streaming, nil)

	silent := kafkasync.Fault{Kind: faultkind.NodeSilent, What: "it does not respond", Err: errors.New("nothing is listening at c:7400")}
	fix := "start the node: " + step.Command("kafkasync run --node c") + "; if the node is running, check why it is unreachable at c:7400"

	for _, id := range []string{"a", "b"} {
		got := f.nodes[id].report.Status(t.Context())
		if got.Cluster.Leader != "a" || len(got.Cluster.Nodes) != 3 || got.Pipelines[0].State != "streaming" {
			t.Fatalf("node %s: got %+v, want the leader's view", id, got)
		}
		want := []api.Node{
			{ID: "a", Address: "a:7480", Raft: "a:7400", Role: "leader", Reachable: true},
			{ID: "b", Address: "b:7480", Raft: "b:7400", Role: "follower", Reachable: true},
			{ID: "c", Raft: "c:7400", Role: "follower", LastError: api.LastErrorOf(silent.WithFix(fix))},
		}
		if !reflect.DeepEqual(got.Cluster.Nodes, want) {
			t.Errorf("node %s: got the nodes %+v, want %+v", id, got.Cluster.Nodes, want)
		}
	}
}

func TestStatus_SaysThatBackfillClosesGapWhileNodeIsDown(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	f.covered["shop"] = []string{"t"}
	f.gaps = []source.Gap{{Table: "t", From: "1", To: "2", Cause: "a lost slot"}}
	f.gone["c"] = true

	const want = "wait: a backfill will resend the table"
	for _, id := range []string{"a", "b"} { // b asks the leader
		gaps := f.nodes[id].report.Status(t.Context()).Gaps
		if len(gaps) != 1 || gaps[0].Fix != want || !gaps[0].Closing {
			t.Errorf("node %s: got the gaps %+v, want one that is closing, with %q", id, gaps, want)
		}
	}
}

func TestStatus_NamesConfiguredNodesThatWereNeverAdded(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}})
	r := f.nodes["a"].report
	r.ListedPeers = []raftstate.Peer{
		{ID: "a", Address: "a:7400"},
		{ID: "b", Address: "b:7400"},
		{ID: "c", Address: "c:7400"},
	}

	got := r.Status(t.Context()).Cluster.Nodes[0].AsFault()
	if !strings.HasSuffix(got.What, "the cluster does not include b and c") ||
		!strings.HasPrefix(got.Fix, "kafkasync member add b b:7400 --yes && kafkasync member add c c:7400 --yes;") {
		t.Errorf("got %+v, want the commands that add b and c", got)
	}

	f.roles["b"], f.roles["c"] = "awaited", "awaited"
	if got := r.Status(t.Context()).Cluster.Nodes[0]; got.Error != "" {
		t.Errorf("got %s after they were added, want no error", got.Error)
	}
}

func TestStatus_ShowsLocalReadinessErrorAndRemedyWhenThereIsNoLeader(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}})
	f.leader = ""
	r := f.nodes["a"].report
	r.CheckReady = func() error {
		return &kafkasync.Fault{Class: kafkasync.Stop, What: "two folders are lost", Fix: "recover by force"}
	}

	status := r.Status(t.Context())
	got := health.Evaluate(&status, time.Now()).Problems[0]
	if !strings.HasSuffix(got.What, "two folders are lost") || got.Fix != "recover by force" {
		t.Errorf("got %+v, want the fix of the node", got)
	}
}

// A partitioned node does not know of later Raft entries.
func TestStatus_ReportsHowFarEachNodeIsBehindLeader(t *testing.T) {
	tests := []struct {
		name, leader       string
		applied, committed map[string]uint64
		want               []uint64
	}{
		{
			"all is well", "a",
			map[string]uint64{"a": 7, "b": 7, "c": 7},
			map[string]uint64{"a": 7, "b": 7, "c": 7},
			[]uint64{0, 0, 0},
		},
		{
			"c gets nothing, b is about to apply what it has", "a",
			map[string]uint64{"a": 100, "b": 97, "c": 40},
			map[string]uint64{"a": 100, "b": 100, "c": 40},
			[]uint64{0, 3, 60},
		},
		{
			"b answered later, and was further by then", "a",
			map[string]uint64{"a": 100, "b": 102, "c": 100},
			map[string]uint64{"a": 100, "b": 102, "c": 100},
			[]uint64{0, 0, 0},
		},
		{
			"nobody leads", "",
			map[string]uint64{"a": 40, "b": 90, "c": 90},
			map[string]uint64{"a": 40, "b": 90, "c": 95},
			[]uint64{55, 5, 5},
		},
	}

	for _, tt := range tests {
		f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
		f.leader, f.applied, f.committed = tt.leader, tt.applied, tt.committed

		for _, id := range []string{"a", "c"} {
			var got []uint64
			for _, n := range f.nodes[id].report.Status(t.Context()).Cluster.Nodes {
				got = append(got, n.Lag)
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("%s: node %s: got the lags %v, want %v", tt.name, id, got, tt.want)
			}
		}
	}
}

// newLease is the lease of a run that has read nothing yet.
type newLease struct{ pipeline.Lease }

func (newLease) LeaseEpoch() uint64        { return 1 }
func (newLease) Position() source.Position { return "1" }

// Leadership may be lost between two runs, when no run notices it.
func TestPipelineStatus_OnlyLeaderReportsLag(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}})
	for _, leader := range []string{"a", "b"} {
		f.leader = leader
		for id, n := range f.nodes {
			n.pipelines[0].Status.RecordPaused(newLease{}, time.Now().Add(-time.Hour),
				errors.New("the database does not answer"))
			got := n.report.PipelineSnapshots()[0]
			if (got.LagSeconds >= 3600) != (id == leader) || (got.LagSeconds == -1) == (id == leader) ||
				got.LagBytes != -1 {
				t.Errorf("leader %s, node %s: got a lag of %v s and %d bytes, want one only on the leader",
					leader, id, got.LagSeconds, got.LagBytes)
			}
		}
	}
}

func TestForwardedCommand_HasSameResultAsOnLeader(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}})
	for _, command := range []api.Command{
		api.Recover{Pipeline: "shop"},
		api.Recover{Pipeline: "shpo", NewSlot: true},
		api.SetPosition{Pipeline: "shop"},
		api.SetPosition{Pipeline: "shop", Position: "memory:1", DryRun: true},
		api.ForgetTable{Pipeline: "shop", Table: "t"},
		api.Drop{Pipeline: "shop", DryRun: true},
	} {
		want, wantErr := f.nodes["a"].operator.ExecuteCommand(t.Context(), command)
		got, err := f.nodes["b"].operator.ExecuteCommand(t.Context(), command)
		if got.Text != want.Text || got.Done != want.Done || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Errorf("%#v: got %+v, %v, want %+v, %v", command, got, err, want, wantErr)
		}

		var refusal, wantRefusal *api.Refusal
		if errors.As(wantErr, &wantRefusal) != errors.As(err, &refusal) ||
			refusal != nil && refusal.Code != wantRefusal.Code {
			t.Errorf("%#v: got %#v, want %#v", command, err, wantErr)
		}
	}
}

func TestForwardedCommand_FailsWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(map[string][]string{"a": {"t"}, "b": {"t"}})
		f.gone["a"] = true
		_, err := f.nodes["b"].operator.ExecuteCommand(t.Context(), api.Drop{Pipeline: "shop"})
		if err == nil || !strings.Contains(err.Error(), "may have executed it") {
			t.Errorf("got %v, want an unknown outcome", err)
		}

		f.leader = ""
		_, err = f.nodes["b"].operator.ExecuteCommand(t.Context(), api.Drop{Pipeline: "shop"})
		if refusal := (*api.Refusal)(nil); !errors.As(err, &refusal) || refusal.Code != 503 {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

func TestPeerRequest_UnknownKindIsRejected(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {"t"}})
	for _, payload := range []string{
		`{"kind": "status/9"}`, `nonsense`, `{"kind": "order/1", "body": {"kind": "burn"}}`,
		`{"kind": "order/1", "body": {"kind": "drop", "pipeline": "shop", "order": {"later": true}}}`,
		`{"kind": "lacks/1", "body": 3}`,
	} {
		if answer, err := f.nodes["a"].handlePeerRequest(t.Context(), []byte(payload)); err == nil {
			t.Errorf("%s: got %s, want an error", payload, answer)
		}
	}
}
