package setup_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/setup"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestCheckDataDir_RequiresWritableDirectory(t *testing.T) {
	dir := t.TempDir()
	regular := writeTempFile(t, "regular", "")
	tests := []struct {
		name, dir string
		severity  kafkasync.Severity
		what      string
	}{
		{"there", dir, kafkasync.SeverityOK, "is writable"},
		{"not there", filepath.Join(dir, "not", "yet"), kafkasync.SeverityOK, "can be created"},
		{"relative and not there", "./no-such-folder/a", kafkasync.SeverityOK, "can be created"},
		{"a file", regular, kafkasync.SeverityError, "not a directory"},
		{"below a file", filepath.Join(regular, "a"), kafkasync.SeverityError, "not a directory"},
		{"not a name", "a\x00b", kafkasync.SeverityError, "cannot be accessed"},
		{"not ours to write", "/proc/1", kafkasync.SeverityError, "the current user cannot write"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := setup.CheckDataDir(tt.dir)
			if got.ID != "C02" || got.Severity != tt.severity || !strings.Contains(got.What, tt.what) {
				t.Errorf("got %+v, want C02, %s and %q", got, tt.severity, tt.what)
			}
			if (got.Fix != "") != (tt.severity == kafkasync.SeverityError) {
				t.Errorf("got the fix %q, want one exactly for an error", got.Fix)
			}
		})
	}
}

func TestCheckHTTP_ListenAddressMustBeFreeOrInUseByThisNode(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/healthz" {
			http.NotFound(w, r)
		}
	}))
	defer node.Close()
	stranger := httptest.NewServer(http.NotFoundHandler())
	defer stranger.Close()
	broken := config.TLS{Cert: writeTempFile(t, "cert.pem", "none"), Key: writeTempFile(t, "key.pem", "none")}

	tests := []struct {
		name     string
		cfg      config.HTTP
		held     bool
		severity kafkasync.Severity
		what     string
	}{
		{"free", config.HTTP{Listen: "127.0.0.1:0"}, false, kafkasync.SeverityOK, "is free"},
		{
			"our node",
			config.HTTP{Listen: node.Listener.Addr().String()},
			true, kafkasync.SeverityOK, "the node is running",
		},
		{"another node", config.HTTP{Listen: node.Listener.Addr().String()}, false, kafkasync.SeverityError, "in use"},
		{"a stranger", config.HTTP{Listen: stranger.Listener.Addr().String()}, true, kafkasync.SeverityError, "in use"},
		{
			"a bad certificate",
			config.HTTP{Listen: "127.0.0.1:0", TLS: broken},
			false, kafkasync.SeverityError, "cannot be used",
		},
		{
			"no address of ours",
			config.HTTP{Listen: "192.0.2.1:0"},
			false, kafkasync.SeverityError, "not an address of this machine",
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, answers := setup.CheckHTTP(t.Context(), tt.cfg, tt.held)
			if answers != strings.Contains(got.What, "is running") {
				t.Errorf("got answers = %t with %+v, want true only for a running node", answers, got)
			}
			if got.ID != "C05" || got.Severity != tt.severity || !strings.Contains(got.What, tt.what) {
				t.Errorf("got %+v, want C05, %s and %q", got, tt.severity, tt.what)
			}
			if (got.Fix != "") != (tt.severity == kafkasync.SeverityError) {
				t.Errorf("got the fix %q, want one exactly for an error", got.Fix)
			}
		})
	}
}

// Only data_dir and the other nodes show who owns the slot, and whether the node has run before.
func TestCheckSlotOwner_InfersOwnerOfSlotFromDataDirAndPeerStatus(t *testing.T) {
	there := []kafkasync.Finding{
		{ID: "P15", Severity: kafkasync.SeverityOK, What: "slot kafkasync_shop is ours"},
		{ID: "P16", Severity: kafkasync.SeverityOK, What: "slot kafkasync_shop is healthy"},
	}
	missing := []kafkasync.Finding{{
		ID: "P15", Severity: kafkasync.SeverityOK, What: "slot kafkasync_shop will be created",
	}}
	asked := kafkasync.Finding{ID: "P18", Severity: kafkasync.SeverityOK, What: "the pipeline has no checkpoint yet"}
	shop := config.Pipeline{Name: "shop", Postgres: postgres.Config{Slot: "kafkasync_shop"}}
	foreign := []kafkasync.Finding{{
		ID:       "P15",
		Severity: kafkasync.SeverityError,
		What:     "slot kafkasync_shop has plugin test_decoding",
		Fix:      "another name",
	}}

	used := t.TempDir()
	if err := os.Mkdir(filepath.Join(used, "n1"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(used, "n1", setup.StateFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	others := func(pipelines ...api.Pipeline) func() (*api.Status, error) {
		return func() (*api.Status, error) { return &api.Status{Pipelines: pipelines}, nil }
	}
	silent := func() (*api.Status, error) { return nil, &kafkasync.Fault{What: "no node responds at 10.0.0.2:7480"} }
	const drop = "pg_drop_replication_slot('kafkasync_shop')"

	tests := []struct {
		name, dataDir string
		found         []kafkasync.Finding
		others        func() (*api.Status, error)
		want          kafkasync.Severity
		fix           string
	}{
		{"a slot, never used", filepath.Join(used, "not", "yet"), there, others(), kafkasync.SeverityError, drop},
		{
			"a slot that Patroni has made, never used", t.TempDir(),
			append(slices.Clone(there), kafkasync.Finding{ID: "P39"}), silent, kafkasync.SeverityOK, "",
		},
		{"a slot, used", used, there, silent, kafkasync.SeverityOK, ""},
		{
			"a slot, and a data_dir that cannot be read",
			filepath.Join(used, "n1", setup.StateFile), there, others(), kafkasync.SeverityOK, "",
		},
		{"no slot, never used", t.TempDir(), missing, silent, kafkasync.SeverityOK, ""},
		{"no slot, used", used, missing, silent, kafkasync.SeverityWarning, "kafkasync recover shop --new-slot"},
		{"no slot, and a node was asked", used, append(slices.Clone(missing), asked), silent, kafkasync.SeverityOK, ""},
		{"a slot of another plugin, never used", t.TempDir(), foreign, silent, kafkasync.SeverityError, "another name"},
		{
			"a slot of the cluster, new node", t.TempDir(), there,
			others(api.Pipeline{Name: "shop", Position: "7301:1:0/16B3748"}), kafkasync.SeverityOK, "",
		},
		{
			"a slot that the cluster does not know, new node", t.TempDir(), there,
			others(api.Pipeline{Name: "shop"}, api.Pipeline{Name: "crm", Position: "1"}),
			kafkasync.SeverityError, drop,
		},
		{
			"a slot, new node, and no other one answers", t.TempDir(),
			there, silent, kafkasync.SeverityError, "start the other nodes",
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := setup.CheckSlotOwner(slices.Clone(tt.found), shop, tt.dataDir, tt.others)[0]
			if strings.Contains(got.Fix, drop) != (tt.fix == drop) {
				t.Errorf("got the fix %q, want it to offer %s: %t", got.Fix, drop, tt.fix == drop)
			}
			if got.ID != "P15" || got.Severity != tt.want {
				t.Errorf("got %+v, want P15 and %s", got, tt.want)
			}
			if !strings.Contains(got.Fix, tt.fix) || (tt.fix == "") != (got.Fix == "") {
				t.Errorf("got the fix %q, want %q in it", got.Fix, tt.fix)
			}
		})
	}
}

func TestCheckSlotOwner_BlamesNoPublicationForForeignSlot(t *testing.T) {
	found := []kafkasync.Finding{
		{ID: "P07", Severity: kafkasync.SeverityError, What: "the publication kafkasync_shop no longer exists"},
		{ID: "P15", Severity: kafkasync.SeverityOK},
		{ID: "P16", Severity: kafkasync.SeverityOK},
	}
	alone := func() (*api.Status, error) { return &api.Status{}, nil }

	got := setup.CheckSlotOwner(found, config.Pipeline{Name: "shop"}, t.TempDir(), alone)

	if got[0].ID != "P15" || got[0].Severity != kafkasync.SeverityError || len(got) != 2 {
		t.Errorf("got %+v, want P15 as the only error", got)
	}
}

func TestFetchStatusFromPeers_SkipsOwnNode(t *testing.T) {
	own := serveNode(t, func(http.ResponseWriter, *http.Request) { t.Error("the node that is checked was asked") })
	cfg := &config.Config{NodeID: "a"}
	if got, err := setup.StatusOfOthers(t.Context(), cfg); err != nil || len(got.Pipelines) != 0 {
		t.Errorf("a node alone: got %+v, %v, want an empty status", got, err)
	}

	leader := statusHandler(t, api.Status{Cluster: api.Cluster{Leader: "c"}, Pipelines: make([]api.Pipeline, 3)})
	cfg.Cluster.Nodes = []config.Node{
		{ID: "a", HTTP: own},
		{ID: "b", HTTP: devtest.FreeAddress(t)},
		{ID: "c", HTTP: serveNode(t, leader)},
	}
	if got, err := setup.StatusOfOthers(t.Context(), cfg); err != nil || len(got.Pipelines) != 3 {
		t.Errorf("got %+v, %v, want the status of node c", got, err)
	}

	cfg.Cluster.Nodes[2].HTTP = serveNode(t, statusHandler(t, api.Status{}))
	if got, err := setup.StatusOfOthers(t.Context(), cfg); err == nil {
		t.Errorf("got %+v from a node without a leader, want an error", got)
	}
}

func TestCheckpointFetcher_ReturnsPositionOnlyIfClusterHasLeader(t *testing.T) {
	const at = "7380012345678901234:1:0/16B3748"
	status := api.Status{
		Cluster: api.Cluster{Leader: "a"}, Pipelines: []api.Pipeline{{Name: "other"}, {Name: "shop", Position: at}},
	}
	address := serveNode(t, statusHandler(t, status))
	cfg := config.HTTP{Listen: address}

	if got, err := setup.CheckpointOf(cfg, "shop")(t.Context()); err != nil || got != at {
		t.Errorf("got %q, %v, want %q", got, err, at)
	}
	if got, err := setup.CheckpointOf(cfg, "other")(t.Context()); err != nil || got != "" {
		t.Errorf("got %q, %v, want no position yet", got, err)
	}
	got, err := setup.CheckpointOf(cfg, "new")(t.Context())
	if err == nil || !strings.Contains(err.Error(), "a different config file") {
		t.Errorf("got %q, %v, want an error about a different config file", got, err)
	}

	// It would look as if another program had read the slot beyond the checkpoint.
	status.Cluster.Leader = ""
	got, err = setup.CheckpointOf(config.HTTP{Listen: serveNode(t, statusHandler(t, status))}, "shop")(t.Context())
	if err == nil || !strings.Contains(err.Error(), "has no leader") {
		t.Errorf("got %q, %v, want an error from a node without a leader", got, err)
	}

	if _, err := setup.CheckpointOf(config.HTTP{Listen: devtest.FreeAddress(t)}, "shop")(t.Context()); err == nil {
		t.Error("got no error without a node, want one")
	}
}

func TestCheck_ReportsMissedChangesThatNeedOperator(t *testing.T) {
	gap := func(pipeline, table string, kind source.GapKind, fix string) api.Gap {
		return api.Gap{Pipeline: pipeline, Table: table, To: "2", Kind: kind, Fix: fix}
	}
	got := setup.GapFindings(&api.Status{Gaps: []api.Gap{
		gap("shop", "public.a", source.GapInitial, "kafkasync backfill start shop --table public.a"),
		gap("shop", "public.b", source.GapMissed, "kafkasync backfill start shop --table public.b"),
		gap("shop", "public.b", source.GapMissed, "kafkasync backfill start shop --table public.b"),
		{Pipeline: "shop", Table: "public.c", To: "2", Fix: "wait: a backfill will resend the table", Closing: true},
		{Pipeline: "shop", Table: "public.open", Fix: "once the pipeline captures the table's changes again: ..."},
		{
			Pipeline: "shop",
			Table:    "public.failed",
			To:       "2",
			Fix:      "no privileges",
			Fault:    &kafkasync.Fault{What: "no privileges"},
		},
		gap("other", "public.d", source.GapInitial, "kafkasync backfill start other --table public.d"),
	}}, "shop")

	if len(got) != 2 {
		t.Fatalf("got %+v, want two findings", got)
	}
	for i, want := range []struct {
		severity  kafkasync.Severity
		what, fix string
	}{
		{kafkasync.SeverityWarning, "automatically: public.b", "kafkasync backfill start shop --table public.b"},
		{kafkasync.SeverityOK, "never published: public.a", "kafkasync backfill start shop --table public.a"},
	} {
		f := got[i]
		if f.ID != "C08" || f.Pipeline != "shop" || f.Severity != want.severity ||
			!strings.HasSuffix(f.What, want.what) || f.Fix != want.fix {
			t.Errorf("got %+v, want %+v", f, want)
		}
	}
}

func writeTempFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatalf("writing %s: %v", name, err)
	}
	return path
}

func serveNode(t *testing.T, handler http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func statusHandler(t *testing.T, s api.Status) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/status" {
			t.Errorf("got a request for %s, want /api/status", r.URL.Path)
		}
		if err := json.NewEncoder(w).Encode(s); err != nil {
			t.Errorf("answering: %v", err)
		}
	}
}
