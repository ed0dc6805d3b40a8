// Package reload applies changes in the stores section of the config file to a running process, on
// SIGHUP or `kafkasync reload`. It also detects edits that have not been applied.
package reload

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	pollInterval = time.Second
	// maxHashedBytes limits how much of a watched file is hashed. Every valid file is smaller.
	maxHashedBytes = 16 << 20
)

// Config holds the dependencies of a Watcher.
type Config struct {
	Path func() string // of the config file
	// Original is the file that the operator edits, if Path may return a copy of it.
	Original string
	// Apply puts the new store settings into effect. If it fails, it must change nothing. It is
	// called only if the stores have changed.
	Apply  func(ctx context.Context, stores []config.Store) error
	Logger *slog.Logger
	// Reloaded is told the outcome of each reload. rejection is "" if the file was accepted. It may
	// be nil.
	Reloaded func(storesChanged bool, rejection string)
}

// Watcher reloads the stores in the config file on request, and detects changes to the file that
// are not in effect yet.
type Watcher struct {
	cfg     Config
	running config.Config // the config in effect
	paths   []string      // of the files that its stores refer to
	files   string        // the hash of those files, as of the last reload
	seen    string        // the hash of all files at the last comparison
	refused error         // the error of the last reload; nil once a file has changed again
	pending atomic.Pointer[[]kafkasync.Fault]

	requests  chan chan<- outcome // from Reload to Run
	clustered bool                // the stores run in processes that the node does not reload
}

// New returns a Watcher. loaded must be the unmodified result of config.Load.
func New(loaded config.Config, cfg Config) *Watcher {
	paths := referencedFiles(loaded.Stores)
	w := &Watcher{
		cfg:       cfg,
		running:   loaded,
		paths:     paths,
		files:     hashFiles(paths...),
		requests:  make(chan chan<- outcome),
		clustered: len(loaded.Cluster.Nodes) > 1,
	}
	w.pending.Store(new([]kafkasync.Fault))
	return w
}

// UnappliedConfigWarnings returns the changes that wait for a reload or a restart.
func (w *Watcher) UnappliedConfigWarnings() []kafkasync.Fault { return slices.Clone(*w.pending.Load()) }

// Run reloads at each signal and each call of Reload, until ctx ends.
func (w *Watcher) Run(ctx context.Context, hangups <-chan os.Signal) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait.ClockAlignedPause(pollInterval)):
			if w.filesChanged() {
				w.refused = nil
				w.updateConfigWarnings()
			}
		case <-hangups:
			w.reloadAndLog(ctx)
		case reply := <-w.requests:
			reply <- w.reloadAndLog(ctx)
		}
	}
}

func (w *Watcher) reloadAndLog(ctx context.Context) outcome {
	w.filesChanged()
	o := w.reload(ctx)
	w.refused = o.err

	if o.err != nil {
		w.cfg.Logger.ErrorContext(ctx, "reload failed; the previous config stays in effect", "err", o.err)
	} else {
		w.cfg.Logger.InfoContext(ctx, "config reloaded", "stores_changed", o.storesChanged, "needs_restart", o.needsRestart)
	}

	if w.cfg.Reloaded != nil {
		w.cfg.Reloaded(o.storesChanged, firstProblem(o.err))
	}

	w.updateConfigWarnings()
	return o
}

// filesChanged reports whether the config file, or a file that a store refers to, has changed since
// the last call. It returns false if the config file is a pipe, which cannot be read twice.
func (w *Watcher) filesChanged() bool {
	path := w.cfg.Path()
	if !isRegularFile(path) {
		return false
	}

	before := w.seen
	w.seen = hashFiles(append([]string{path}, w.paths...)...)
	return w.seen != before
}

func (w *Watcher) load() (*config.Config, error) {
	path := w.cfg.Path()
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}

	loaded, err := config.LoadCopy(path, cmp.Or(w.cfg.Original, path))
	if err != nil {
		return nil, err
	}
	return loaded, loaded.StoresProblem
}

func (w *Watcher) reload(ctx context.Context) outcome {
	loaded, err := w.load()
	if err != nil {
		return outcome{err: err}
	}

	for _, s := range loaded.Stores {
		if !slices.ContainsFunc(w.running.Pipelines, func(p config.Pipeline) bool { return p.Name == s.Pipeline }) {
			err := fmt.Errorf("store %s uses the new pipeline %s, and adding a pipeline requires a restart of the node", s.Name, s.Pipeline)
			return outcome{err: err}
		}
	}

	changed := w.storesChanged(loaded)
	newTableQueries := storesWithNewTableQuery(w.running.Stores, loaded.Stores)
	paths := referencedFiles(loaded.Stores)
	files := hashFiles(paths...)
	if changed {
		if err := w.cfg.Apply(ctx, loaded.Stores); err != nil {
			return outcome{err: err}
		}

		w.running.Stores = loaded.Stores
		w.running.StoresProblem = nil
		w.paths = paths
		w.files = files
	}
	return outcome{storesChanged: changed, newTableQueries: newTableQueries, needsRestart: changedKeys(&w.running, loaded)}
}

// storesWithNewTableQuery returns the stores whose Postgres target may lose columns. Only the
// databases could tell which, and a reload does not connect to them.
func storesWithNewTableQuery(running, loaded []config.Store) (names []string) {
	for _, now := range loaded {
		before := slicesx.Find(running, func(s config.Store) bool { return s.Name == now.Name })
		if before == nil || now.Target.Kind != "postgres" {
			continue
		}

		if before.Query != now.Query || before.Table != now.Table || !reflect.DeepEqual(before.Embed, now.Embed) {
			names = append(names, now.Name)
		}
	}
	return names
}

// updateConfigWarnings updates the list that UnappliedConfigWarnings returns.
func (w *Watcher) updateConfigWarnings() {
	var pending []kafkasync.Fault
	defer func() { w.pending.Store(&pending) }()

	loaded, err := w.load()
	switch {
	case errors.As(err, new(config.Problems)) && w.refused == nil &&
		w.running.StoresProblem != nil && err.Error() == w.running.StoresProblem.Error():
		// The stores section has the same errors that it had when the process started. That is not
		// a new edit, and the status of the stores already reports these errors.
	case err != nil:
		pending = append(pending, invalidConfigFault(err))
		return
	case w.refused != nil:
		pending = append(pending, invalidConfigFault(w.refused))
	case w.storesChanged(loaded):
		pending = append(pending, *new(kafkasync.Fault{
			What: "the stores: section of the config file, or a file that a store refers to, has changed; " +
				"the stores still run with the previous config",
		}).WithFix(step.Command("kafkasync reload # under systemd: systemctl reload kafkasync; a separate 'kafkasync stores' process needs SIGHUP, " +
			"or on Kubernetes: kubectl rollout restart deployment/kafkasync-stores")))
	}

	if keys := changedKeys(&w.running, loaded); len(keys) > 0 {
		pending = append(pending, kafkasync.Fault{
			What: "the config file has changes in " + strings.Join(keys, ", ") + ", which take effect only after a restart",
			Fix:  "restart the process",
		})
	}
}

// firstProblem describes why a config file was rejected, without an excerpt. It is "" for nil.
func firstProblem(err error) string {
	if err == nil {
		return ""
	}
	if problems, ok := errors.AsType[config.Problems](err); ok {
		return fmt.Sprintf("line %d: %s", problems[0].Line, problems[0].What)
	}
	return err.Error()
}

func invalidConfigFault(err error) kafkasync.Fault {
	return *new(kafkasync.Fault{
		What: "the config file has changed and cannot be applied: " + firstProblem(err),
	}).WithFix(step.Command("kafkasync check # lists the problems; fix them, then run 'kafkasync reload'"))
}

func (w *Watcher) storesChanged(loaded *config.Config) bool {
	return w.running.StoresProblem != nil || hashFiles(referencedFiles(loaded.Stores)...) != w.files ||
		!slices.EqualFunc(w.running.Stores, loaded.Stores, func(a, b config.Store) bool {
			a.QueryAt = b.QueryAt // ignore the position: adding a comment above shifts it
			return reflect.DeepEqual(a, b)
		})
}

// changedKeys returns the top-level keys other than stores whose values differ.
func changedKeys(a, b *config.Config) (keys []string) {
	kafkaA, kafkaB := a.Kafka, b.Kafka
	kafkaB.Topics.Delay = kafkaA.Topics.Delay // derived from the pipelines
	// Leave the Token functions out of the comparison, because reflect.DeepEqual never finds
	// non-nil functions equal. They are derived from settings that are still compared.
	kafkaA.Token, kafkaB.Token = nil, nil

	for _, key := range []struct {
		name string
		a, b any
	}{
		{"name", a.Name, b.Name},
		{"data_dir", a.DataDir, b.DataDir},
		{"cluster", a.Cluster, b.Cluster},
		{"http", a.HTTP, b.HTTP},
		{"kafka", kafkaA, kafkaB},
		{"registry", a.Registry, b.Registry},
		{"pipelines", a.Pipelines, b.Pipelines},
	} {
		if !reflect.DeepEqual(key.a, key.b) {
			keys = append(keys, key.name)
		}
	}
	return keys
}

// referencedFiles returns the files that the stores refer to. It removes duplicates, because
// hundreds of stores may share a file.
func referencedFiles(stores []config.Store) (paths []string) {
	for i := range stores {
		paths = append(paths, stores[i].ReferencedFilePaths()...)
	}
	return slicesx.SortedSet(paths)
}

// hashFiles hashes the content of files. An unreadable file counts as empty, because not every node
// of a cluster needs the files that the stores refer to.
func hashFiles(paths ...string) string {
	sum := sha256.New()
	for _, path := range paths {
		_, _ = sum.Write([]byte{0})
		hashFile(sum, path)
	}
	return string(sum.Sum(nil))
}

// hashFile adds a file's content to sum, and reports whether it is a readable, regular file.
func hashFile(sum io.Writer, path string) bool {
	if !isRegularFile(path) {
		return false
	}

	f, err := os.Open(path)
	if err != nil {
		return false
	}
	_, err = io.Copy(sum, io.LimitReader(f, maxHashedBytes))
	_ = f.Close() // read-only, so the error does not matter
	return err == nil
}

func isRegularFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
