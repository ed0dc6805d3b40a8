package raftstate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// openDir opens the storage of a stopped node.
func openDir(t *testing.T, dir string) *storage {
	t.Helper()
	s, err := openStorage(testConfig(dir).withDefaults())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestStorage_SnapshotCompactsLog(t *testing.T) {
	dir := t.TempDir()
	fillDir(t, dir)

	s := openDir(t, dir)
	first, err := s.log.FirstIndex()
	if err != nil || first < 2 {
		t.Errorf("got a log from entry %d, %v, want its beginning gone", first, err)
	}
	if err := s.close(); err != nil {
		t.Fatal(err)
	}

	n, err := New(testConfig(dir))
	if err != nil {
		t.Fatal(err)
	}
	_, changed := n.DelayedTopics()
	runAsLeader(t, n, func(_ context.Context, l *Lease, n *Node) error {
		if !wait.IsClosed(changed) {
			t.Error("got restored pairs without a notification, want one")
		}
		if l.Position() != "p99" || l.LeaseEpoch() != 2 {
			t.Errorf("got %q, epoch %d, want p99, epoch 2", l.Position(), l.LeaseEpoch())
		}
		if pairs, _ := n.DelayedTopics(); !reflect.DeepEqual(pairs, []kafkasync.Pair{testPair("t", time.Second)}) {
			t.Errorf("got pairs %v, want the one from before the snapshot", pairs)
		}
		if unused, revision := n.UnusedDelayedTopics(); len(unused) > 0 || revision != 2 {
			t.Errorf("got %v unused at revision %d, want none at 2", unused, revision)
		}
		return nil
	})
}

func TestStorage_ReportsDamage(t *testing.T) {
	log := func(dir string) string { return filepath.Join(dir, logFile) }
	tests := map[string]func(dir string) error{
		"the log is something else": func(dir string) error {
			return os.WriteFile(log(dir), []byte(strings.Repeat("not a log\n", 10_000)), 0o600)
		},
		"the log was cut short": func(dir string) error { return os.Truncate(log(dir), 2*4096) },
		"the log was emptied":   func(dir string) error { return os.Truncate(log(dir), 0) },
		"the log is gone":       func(dir string) error { return os.Remove(log(dir)) },
		"the log is overwritten": func(dir string) error {
			f, err := os.OpenFile(log(dir), os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteAt(make([]byte, 1<<20), 2*4096)
			return errors.Join(err, f.Close())
		},
		"the snapshots are gone": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "snapshots")) },
		"the snapshot is damaged": func(dir string) error {
			files, err := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
			for _, f := range files {
				err = errors.Join(err, os.WriteFile(f, []byte("x"), 0o600))
			}
			return err
		},
	}

	for name, damage := range tests {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			fillDir(t, dir)
			if err := damage(dir); err != nil {
				t.Fatal(err)
			}

			n, err := New(testConfig(dir))
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()

			err = n.Run(ctx)
			if kafkasync.ClassOf(err) != kafkasync.Stop ||
				!strings.Contains(err.Error(), "the data directory "+dir+" is damaged") {
				t.Errorf("got %v, want a fault that names the directory", err)
			}
		})
	}
}

// A newer release has replaced both snapshots, and the node is then downgraded.
func TestStorage_NewerFormatIsNotReportedAsDamage(t *testing.T) {
	dir := t.TempDir()
	fillDir(t, dir)
	s := openDir(t, dir)
	snaps, err := s.snaps.List()
	if err != nil {
		t.Fatal(err)
	}

	last := snaps[0]
	_, transport := raft.NewInmemTransport("")
	for i := range uint64(retainedSnapshots) {
		sink, err := s.snaps.Create(last.Version, last.Index+1+i, last.Term,
			last.Configuration, last.ConfigurationIndex, transport)
		if err != nil {
			t.Fatal(err)
		}
		if err := snapshot([]byte{99, 1}).Persist(sink); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.close(); err != nil {
		t.Fatal(err)
	}

	n, err := New(testConfig(dir))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	err = n.Run(ctx)
	if kafkasync.ClassOf(err) != kafkasync.Stop {
		t.Fatalf("got %v, want a fault that stops the node", err)
	}

	const fix = "upgrade this node to the newest kafkasync version that has run in this cluster"
	if !strings.Contains(err.Error(), fix) || strings.Contains(err.Error(), "damaged") {
		t.Errorf("got %v, want the fault to ask for the newer version", err)
	}
}

func TestStorage_SurvivesCrashDuringBootstrap(t *testing.T) {
	dir := t.TempDir()
	s := openDir(t, dir)
	// The state of the directory before the library writes the configuration.
	if err := errors.Join(s.log.SetUint64([]byte(keyTerm), 1), s.close()); err != nil {
		t.Fatal(err)
	}

	n, err := New(testConfig(dir))
	if err != nil {
		t.Fatal(err)
	}
	runAsLeader(t, n, func(ctx context.Context, l *Lease, _ *Node) error { return l.Commit(ctx, "p1") })
}

func testConfig(dir string) Config {
	return Config{ID: "a", Dir: dir, SnapshotThreshold: 10}
}

// fillDir writes a pair, 100 commits and a snapshot to a directory.
func fillDir(t *testing.T, dir string) {
	t.Helper()
	n, err := New(testConfig(dir))
	if err != nil {
		t.Fatal(err)
	}

	runAsLeader(t, n, func(ctx context.Context, l *Lease, n *Node) error {
		if err := n.RegisterDelayRules(ctx, []DelayRule{{Topics: "t", Delay: time.Second}}); err != nil {
			return err
		}
		if err := l.RegisterDelayedTopic(ctx, testPair("t", time.Second)); err != nil {
			return err
		}

		for i := range 100 {
			if err := l.Commit(ctx, source.Position(fmt.Sprint("p", i))); err != nil {
				return err
			}
		}
		return n.raft.Snapshot().Error()
	})
}

// runAsLeader runs a node for as long as fn takes.
func runAsLeader(t *testing.T, n *Node, fn func(context.Context, *Lease, *Node) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()

	hold := func(ctx context.Context, l *Lease) error { return fn(ctx, l, n) }
	if err := n.HoldLease(ctx, "shop", hold); err != nil {
		t.Errorf("holding: %v", err)
	}

	cancel()
	if err := <-ended; err != nil {
		t.Fatalf("running: %v", err)
	}
}

// The Raft library stores the term of a heartbeat in the goroutine of the connection, for which its
// Shutdown does not wait.
func TestStorage_CloseDuringWriteUnlocksDir(t *testing.T) {
	cfg := Config{
		ID:          "a",
		Dir:         t.TempDir(),
		Disk:        func() error { return nil },
		DiskTimeout: time.Hour,
		Logger:      slog.New(slog.DiscardHandler),
	}
	s, err := openStorage(cfg)
	if err != nil {
		t.Fatal(err)
	}

	start, ended := make(chan struct{}), make(chan struct{})
	s.log.beforeWrite = func() error {
		close(start)
		<-ended
		return nil
	}

	s.log.enableWriteTimeoutWhen(func() bool { return false })
	go func() { _ = s.log.SetUint64([]byte(keyTerm), 2) }()
	<-start
	err = s.close()
	close(ended)

	if err == nil {
		s, err = openStorage(cfg)
	}
	if err != nil {
		t.Fatalf("got %v, want the directory closed and opened again", err)
	}
	if err := s.close(); err != nil {
		t.Error(err)
	}
}
