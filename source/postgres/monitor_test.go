package postgres_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// logBuffer is a log that a test can read while the source writes to it.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// sourceWithLog returns a source and a buffer of the warnings and errors that it logs.
func sourceWithLog(t *testing.T, url, name string, selector source.Selector) (*postgres.Source, *logBuffer) {
	t.Helper()
	j := &logBuffer{}
	s, err := postgres.New(postgres.Config{URL: url, Slot: name, Publication: name}, postgres.Options{
		Pipeline: "shop", Application: "kafkasync test", Selector: selector,
		Logger: slog.New(slog.NewTextHandler(j, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		t.Fatal(err)
	}
	return s, j
}

func TestMonitor_ReportsRetainedWALAndCause(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	// With these settings the server keeps only two small segments for itself.
	server := startServer(t, map[string]string{
		"min_wal_size":           "32MB",
		"max_wal_size":           "32MB",
		"max_slot_wal_keep_size": "120MB",
		"full_page_writes":       "off",
	})
	if err := server.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}

	db := connectTo(t, server.url("shop"), "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE other (x text)")
	s, j := sourceWithLog(t, db.url, "shop", columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	// The monitor reads the horizon after its first check of the slot.
	eventually(t, func() bool { return s.RetainedBytes() > 0 && s.CurrentHorizon() != "" })
	if text := j.String(); text != "" {
		t.Errorf("a healthy slot: got the log %s, want no warning", text)
	}

	blocker := connectTo(t, db.url, "BEGIN", "INSERT INTO other VALUES ('')")
	// The slot's restart_lsn advances only at a record of running transactions, which a checkpoint
	// writes. The server counts in segments of 16 MB, so the limit is between 112 and 128 MB, and
	// 70 MB of WAL are needed to leave less than half of it.
	db.run(t,
		"CHECKPOINT",
		"INSERT INTO other SELECT repeat('x', 1000) FROM generate_series(1, 70000)",
		"INSERT INTO t VALUES (1)",
		"CHECKPOINT")
	p.readLines(t, 1)
	if err := p.stream.Confirm(t.Context(), p.pos); err != nil {
		t.Fatal(err)
	}

	db.closeRecorder(t, p)
	kept, err := s.CheckLogRetained(t.Context(), p.pos, time.Now()) // as during a pause
	if err != nil || kept.Bytes < 60e6 || kept.Danger == "" || !strings.Contains(kept.Risk(), " MB of WAL") {
		t.Errorf("got %+v, %v; want what the server keeps, and the danger", kept, err)
	}

	p = openRecorder(t, s, p.pos, p.memory.AfterPipelineRestart()) // a new stream checks the slot at once
	want := fmt.Sprintf("an open transaction: process %d (", blocker.conn.PgConn().PID())
	eventually(t, func() bool { return strings.Contains(j.String(), want) })
	if got := s.RetainedBytes(); got < 60e6 {
		t.Errorf("got %d bytes retained, want more than 60 MB", got)
	}
	if text := j.String(); strings.Count(text, "is at risk") != 1 || !strings.Contains(text, "safe_bytes=") {
		t.Errorf("got the log %s, want one warning with safe_bytes", text)
	}

	// When the limit is exceeded, the server ends the walsender and invalidates the slot.
	db.run(t, "INSERT INTO other SELECT repeat('x', 1000) FROM generate_series(1, 120000)", "CHECKPOINT")
	_ = p.readUntilError(t)

	eventually(t, func() bool {
		_, err = s.Open(t.Context(), p.pos, p.memory.AfterPipelineRestart())
		return kafkasync.ClassOf(err) == kafkasync.Stop
	})
	if !strings.Contains(err.Error(), "was invalidated") ||
		!strings.Contains(err.Error(), "kafkasync recover shop --new-slot") {
		t.Errorf("got %v, want an invalidated slot and the recover command", err)
	}

	_, err = s.CheckLogRetained(t.Context(), p.pos, time.Now())
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "was invalidated") {
		t.Errorf("got %v, want the invalidated slot reported during a pause too", err)
	}
}

func TestWarnings_AnnounceWALWithoutLimitUntilAdviceIsFollowed(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	server := startServer(t, map[string]string{"min_wal_size": "32MB", "max_wal_size": "32MB", "max_slot_wal_keep_size": "-1"})

	db := connectTo(t, server.url("postgres"), "CREATE TABLE t (id int PRIMARY KEY)")
	s, _ := sourceWithLog(t, db.url, "shop", columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	warnings := func() []kafkasync.Fault {
		if _, err := s.CheckLogRetained(t.Context(), head, time.Now()); err != nil {
			t.Fatal(err)
		}
		problems, _ := s.Warnings()
		return problems
	}
	if got := warnings(); len(got) > 0 {
		t.Errorf("with little WAL: got %v, want no warning", got)
	}

	for i := range 5 {
		db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d)", i), "SELECT pg_switch_wal()")
	}
	got := warnings()
	if len(got) != 1 || !strings.Contains(got[0].What, " MB of WAL") {
		t.Fatalf("got %v, want a warning with the size", got)
	}

	db.run(t, got[0].SQL, "SELECT pg_reload_conf()")
	eventually(t, func() bool { return len(warnings()) == 0 })
}

// While Kafka is unavailable, Next is not called, but Behind must still show the growing lag.
func TestMonitor_CountsUnreadWAL(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	s, _ := sourceWithLog(t, db.url, "watched", columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	db.run(t, "INSERT INTO t VALUES (-1)")
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	stream := p.stream

	db.run(t, "INSERT INTO t SELECT n, repeat('x', 1000) FROM generate_series(1, 2000) n")
	var since time.Time
	eventually(t, func() bool {
		var bytes int64
		bytes, since = stream.Behind()
		return bytes > 2e6
	})
	if !since.IsZero() {
		t.Errorf("got a stream that was caught up at %s, want none: a reconnect would reset the lag", since)
	}

	p.readLines(t, 2001)
	var b source.Batch
	db.run(t, "INSERT INTO t VALUES (0)") // one more change, so that Next returns
	for bytes := int64(1); bytes != 0; bytes, _ = stream.Behind() {
		if err := p.stream.Next(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
	}
}

// stallingProxy is a TCP proxy that can stall connections. It holds their data until they resume.
type stallingProxy struct {
	net.Listener

	mu      sync.Mutex
	changed *sync.Cond
	count   int // number of connections so far
	lost    int // the connections up to this number are silent
}

func newStallingProxy(t *testing.T, server string) *stallingProxy {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	n := &stallingProxy{Listener: l}
	n.changed = sync.NewCond(&n.mu)
	t.Cleanup(func() {
		_ = l.Close()
		n.stallUpTo(0)
	})

	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			n.mu.Lock()
			n.count++
			number := n.count
			n.mu.Unlock()
			go n.forward(context.WithoutCancel(t.Context()), number, client, server)
		}
	}()
	return n
}

func (p *stallingProxy) forward(ctx context.Context, number int, client net.Conn, server string) {
	defer client.Close()
	p.awaitUnstalled(number)

	backend, err := new(net.Dialer).DialContext(ctx, "tcp", server)
	if err != nil {
		return
	}
	go func() {
		defer backend.Close()
		p.pump(number, backend, client)
	}()
	p.pump(number, client, backend)
}

func (p *stallingProxy) pump(number int, to, from net.Conn) {
	some := make([]byte, 8192)
	for {
		read, err := from.Read(some)
		p.awaitUnstalled(number)
		if _, failed := to.Write(some[:read]); err != nil || failed != nil {
			return
		}
	}
}

// awaitUnstalled waits until the connection with that number is not stalled.
func (p *stallingProxy) awaitUnstalled(number int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for number <= p.lost {
		p.changed.Wait()
	}
}

// stallUpTo stalls the connections up to that number, and resumes all others.
func (p *stallingProxy) stallUpTo(first int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lost = first
	p.changed.Broadcast()
}

func (p *stallingProxy) connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.count
}

// streamThroughProxy starts streaming a table through a stallingProxy.
func streamThroughProxy(t *testing.T) (*stallingProxy, *database, *postgres.Source, *streamRecorder) {
	t.Helper()
	server := devtest.Postgres(t)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	n := newStallingProxy(t, server.Addr())

	name := db.conn.Config().Database
	url := strings.Replace(db.url, server.Addr(), n.Addr().String(), 1) + "?sslmode=disable"
	s, err := postgres.New(postgres.Config{URL: url, Slot: name, Publication: name}, postgres.Options{
		Pipeline: "shop", Application: "kafkasync test", Node: "a",
		Selector: columns{"public.t": nil}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}

	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.t c id=1")
	return n, db, s, p
}

func TestWatchdog_AbortsOnUnreachableServer(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	const all = 1 << 30
	n, db, s, p := streamThroughProxy(t)
	if err := s.CheckReachable(t.Context()); err != nil {
		t.Fatal(err)
	}

	n.stallUpTo(all)
	lost := time.Now()
	err := p.readUntilError(t)
	t.Logf("noticed after %s: %v", time.Since(lost).Round(time.Millisecond), err)
	if kafkasync.ClassOf(err) != kafkasync.Wait || !kafkasync.Unreachable(err) ||
		!strings.Contains(err.Error(), "the server at "+n.Addr().String()+" does not respond to node a") {
		t.Errorf("got %v, want an unreachable server, with its address and the node's name", err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := s.CheckReachable(ctx); !kafkasync.Unreachable(err) ||
		!strings.Contains(err.Error(), "the database server does not respond") {
		t.Errorf("got %v, want a server that does not respond", err)
	}

	if err := p.stream.Close(); err != nil {
		t.Error(err)
	}

	n.stallUpTo(0)
	db.run(t, "INSERT INTO t VALUES (2)")
	openRecorder(t, s, p.pos, p.memory.AfterPipelineRestart()).wantLines(t, "public.t c id=2")
}

// A walsender that decodes a huge transaction is silent for minutes, but its server accepts new
// connections.
func TestWatchdog_KeepsSilentStreamOpenWhileServerAcceptsNewConnections(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	n, db, _, p := streamThroughProxy(t)

	before := n.connections()
	n.stallUpTo(before)
	db.run(t, "INSERT INTO t VALUES (2)")
	// Wait longer than the watchdog needs to abandon an unresponsive server.
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	var b source.Batch
	var err error
	for err == nil && len(b.Changes) == 0 {
		err = p.stream.Next(ctx, &b)
	}
	if !errors.Is(err, context.DeadlineExceeded) || n.connections() == before {
		t.Fatalf("got %v after %d new connections, want the stream to wait, and the server to have been asked",
			err, n.connections()-before)
	}

	n.stallUpTo(0)
	p.wantLines(t, "public.t c id=1", "public.t c id=2")
}

func TestCheckReachable_RejectionCountsAsReachable(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	_, address, _ := strings.Cut(db.url, "@")
	db.url = "postgres://nobody-of-that-name@" + address

	err := db.newSource(t, columns{}).CheckReachable(t.Context())
	if err == nil || kafkasync.Unreachable(err) || !strings.Contains(err.Error(), "nobody-of-that-name") {
		t.Errorf("got %v, want a server that does not know the role", err)
	}

	for url, want := range map[string]string{
		"postgres://postgres@127.0.0.1:1/shop": "nothing is listening",
		"postgres://postgres@nowhere.invalid/": "cannot be resolved",
	} {
		db.url = url
		err := db.newSource(t, columns{}).CheckReachable(t.Context())
		if !kafkasync.Unreachable(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an unreachable server and %q", url, err, want)
		}
	}
}
