package reports

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/reload"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// remediesOfProcesses concern one store process.
func remediesOfProcesses() []remedy {
	return []remedy{{
		kind:  condition.HandedOver,
		setup: sim.StoreSetup{Kind: sim.Cache},
		cause: func(s *sim.StoreCluster) {
			s.StartProcess(sim.AllItems)
			sim.Sleep(15 * time.Second)
			s.Processes[0].ToTarget.Set(sim.Refused)
			s.KeepEditing(15 * time.Second)
		},
		says:   "check that process's network",
		byHand: func(s *sim.StoreCluster) { s.Processes[0].ToTarget.Set(nil) },
	}, pendingConfigRemedy()}
}

// pendingConfigRemedy watches the config file as a separate 'kafkasync stores' process does.
func pendingConfigRemedy() remedy {
	var hangups chan os.Signal
	path := func(s *sim.StoreCluster) string { return filepath.Join(s.Dir, "kafkasync.yaml") }
	write := func(s *sim.StoreCluster, query string) {
		if err := os.WriteFile(path(s), []byte("data_dir: "+s.Dir+s.ConfigWith(query)), 0o600); err != nil {
			s.T.Fatal(err)
		}
	}

	watch := func(s *sim.StoreCluster) {
		hangups = make(chan os.Signal)
		write(s, sim.AllItems)

		s.PrepareProcess = func(ctx context.Context, p *sim.StoreProcess, cfg *config.Config) {
			watcher := reload.New(*cfg, reload.Config{
				Path:   func() string { return path(s) },
				Apply:  p.Reload,
				Logger: slog.New(slog.NewTextHandler(&s.Log, nil)),
			})
			p.Warnings = watcher.UnappliedConfigWarnings
			go func() { _ = watcher.Run(ctx, hangups) }() // returns only when ctx ends
		}
	}

	return remedy{
		kind:  condition.PendingConfig,
		setup: sim.StoreSetup{Prepare: watch},
		cause: func(s *sim.StoreCluster) { write(s, sim.UpperItems) },
		says:  "a separate 'kafkasync stores' process needs SIGHUP",
		byHand: func(s *sim.StoreCluster) {
			hangups <- syscall.SIGHUP
			s.AwaitFollowing(time.Minute, sim.UpperItems)
		},
	}
}

// untrackedRemedy has a live generation without a trace, as a stored record may.
func untrackedRemedy() remedy {
	replacingTrace := func(regular string) func(*sim.StoreCluster) {
		return func(s *sim.StoreCluster) {
			s.Requests.EditReport.Store(new(func(r *record.Report) {
				if e := r.Event; e != nil && e.Trace != nil {
					e.Trace = nil
					e.Regular = &regular
				}
			}))
		}
	}

	return remedy{
		kind:   condition.Untracked,
		setup:  sim.StoreSetup{Prepare: replacingTrace("the load must not wait for a trace")},
		cause:  replacingTrace(""),
		says:   "wait for tracking to start",
		byHand: func(s *sim.StoreCluster) { s.Requests.EditReport.Store(nil) },
	}
}
