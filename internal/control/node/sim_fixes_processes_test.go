package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/control/reload"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
)

// remediesOfProcesses concern one store process.
func remediesOfProcesses() []remedy {
	return []remedy{{
		kind:  condition.HandedOver,
		setup: storeSetup{kind: cache},
		cause: func(s *simStoreCluster) {
			s.startProcess(allItems)
			sleep(15 * time.Second)
			s.processes[0].toTarget.set(refused)
			s.keepEditing(15 * time.Second)
		},
		says:   "check that process's network",
		byHand: func(s *simStoreCluster) { s.processes[0].toTarget.set(nil) },
	}, pendingConfigRemedy()}
}

// pendingConfigRemedy watches the config file as a separate 'kafkasync stores' process does.
func pendingConfigRemedy() remedy {
	var hangups chan os.Signal
	path := func(s *simStoreCluster) string { return filepath.Join(s.dir, "kafkasync.yaml") }
	write := func(s *simStoreCluster, query string) {
		if err := os.WriteFile(path(s), []byte("data_dir: "+s.dir+s.configWith(query)), 0o600); err != nil {
			s.t.Fatal(err)
		}
	}

	watch := func(s *simStoreCluster) {
		hangups = make(chan os.Signal)
		write(s, allItems)

		s.prepareProcess = func(ctx context.Context, p *storeProcess, cfg *config.Config) {
			watcher := reload.New(*cfg, reload.Config{
				Path:   func() string { return path(s) },
				Apply:  p.Reload,
				Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
			})
			p.Warnings = watcher.UnappliedConfigWarnings
			go func() { _ = watcher.Run(ctx, hangups) }() // returns only when ctx ends
		}
	}

	return remedy{
		kind:  condition.PendingConfig,
		setup: storeSetup{prepare: watch},
		cause: func(s *simStoreCluster) { write(s, upperItems) },
		says:  "a separate 'kafkasync stores' process needs SIGHUP",
		byHand: func(s *simStoreCluster) {
			hangups <- syscall.SIGHUP
			s.awaitFollowing(time.Minute, upperItems)
		},
	}
}

// remediesByUpgrade concern nodes and processes of earlier releases.
func remediesByUpgrade() []remedy {
	return []remedy{{
		kind: condition.OutdatedProcess,
		cause: func(s *simStoreCluster) {
			s.mustCommand("stores/search/pause", api.Acknowledge{})
			s.deployRelease(func(r *record.Report) { r.Paused = nil })
		},
		says:   "upgrade or stop that process",
		byHand: func(s *simStoreCluster) { s.deployRelease(nil) },
		beside: condition.Paused,
	}, {
		kind: condition.Warning,
		cause: func(s *simStoreCluster) {
			s.deployRelease(func(r *record.Report) { r.Conditions = nil })
			s.target.snapshotting.Store(new(s.liveGeneration()))
			s.mustCommand("stores/search/rebuild", api.ManageStore{})
		},
		says:   "the store keeps trying",
		byHand: func(s *simStoreCluster) { s.target.snapshotting.Store(nil) },
	}, untrackedRemedy()}
}

// untrackedRemedy loads the store with a release that tracks no joined tables, and then upgrades the
// store process before the nodes.
func untrackedRemedy() remedy {
	var oldNodes atomic.Bool
	oldRelease := func(s *simStoreCluster) {
		oldNodes.Store(true)
		s.prepareNode = func(parts *node.Dependencies) {
			dial := parts.Raft.Dial
			parts.Raft.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := dial(ctx, address)
				if err != nil {
					return nil, err
				}
				return peerConn{conn, &oldNodes}, nil
			}
		}

		s.requests.editReport.Store(new(func(r *record.Report) {
			r.Derives = false
			r.Analyzed = nil
			r.Paused = nil
			if r.Event != nil {
				r.Event.Trace = nil
			}
		}))
	}

	return remedy{
		kind:  condition.Untracked,
		setup: storeSetup{prepare: oldRelease},
		cause: func(s *simStoreCluster) {
			s.deployRelease(nil)
			sleep(3 * time.Minute) // among new nodes, tracking would have started by now
		},
		says:   "if some nodes run an older release, upgrade them",
		byHand: func(*simStoreCluster) { oldNodes.Store(false) },
	}
}

// peerConn leads to another node. While isOld is set, that node reports a release without
// dependencies.
type peerConn struct {
	net.Conn

	isOld *atomic.Bool
}

func (c peerConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.isOld.Load() {
		level := fmt.Sprint(raftstate.Level)
		older := fmt.Appendf(nil, `"level":%*d`, len(level), raftstate.DependenciesSince-1) // of the same length
		copy(p, bytes.ReplaceAll(p[:n], []byte(`"level":`+level), older))
	}
	return n, err
}

// deployRelease replaces the process with one whose reports are edited. nil is this release.
func (s *simStoreCluster) deployRelease(edit func(*record.Report)) {
	s.stopProcesses()
	s.requests.editReport.Store(nil)
	if edit != nil {
		s.requests.editReport.Store(&edit)
	}
	s.startProcess(allItems)
}

func withEditedReport(r *http.Request, edit func(*record.Report)) (*http.Request, error) {
	var heartbeat struct {
		Store  string        `json:"store"`
		Report record.Report `json:"report"`
	}
	if err := json.NewDecoder(r.Body).Decode(&heartbeat); err != nil {
		return nil, err
	}

	edit(&heartbeat.Report)
	body, err := json.Marshal(heartbeat)

	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.ContentLength = int64(len(body))
	return r, err
}
