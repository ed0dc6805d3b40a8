package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/reload"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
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

// untrackedRemedy has a live generation without a trace, as a stored record may.
func untrackedRemedy() remedy {
	replacingTrace := func(regular string) func(*simStoreCluster) {
		return func(s *simStoreCluster) {
			s.requests.editReport.Store(new(func(r *record.Report) {
				if e := r.Event; e != nil && e.Trace != nil {
					e.Trace = nil
					e.Regular = &regular
				}
			}))
		}
	}

	return remedy{
		kind:   condition.Untracked,
		setup:  storeSetup{prepare: replacingTrace("the load must not wait for a trace")},
		cause:  replacingTrace(""),
		says:   "wait for tracking to start",
		byHand: func(s *simStoreCluster) { s.requests.editReport.Store(nil) },
	}
}

func withEditedReport(r *http.Request, edit func(*record.Report)) (*http.Request, error) {
	var heartbeat struct {
		Format int           `json:"format"`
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
