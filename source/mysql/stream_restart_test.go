package mysql_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// resumeWithRetries opens the binlog until that succeeds, as the supervisor does.
func (db *database) resumeWithRetries(t *testing.T, from source.Position, memory *sourcetest.FakeState) *streamReader {
	t.Helper()
	p := &streamReader{prefix: db.prefix(), memory: memory.AfterPipelineRestart(), pos: from}
	eventually(t, func() bool {
		var err error
		p.stream, err = db.newSource(t, db.selector(columns{"t": nil})).Open(t.Context(), from, p.memory)
		if kafkasync.ClassOf(err) == kafkasync.Stop {
			t.Fatalf("Open: %v", err)
		}
		return err == nil
	})

	t.Cleanup(func() { _ = p.stream.Close() })
	return p
}

func TestStream_ResumesAfterServerRestartOrKill(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)

		id := 1
		for _, end := range []func() error{server.Stop, server.Kill} {
			if err := end(); err != nil {
				t.Fatal(err)
			}
			if err := p.readUntilError(t); kafkasync.ClassOf(err) == kafkasync.Stop {
				t.Fatalf("a server that is gone: got %v, want a retry", err)
			}

			_, err := db.newSource(t, db.suiteSelector()).Open(t.Context(), p.pos, p.memory.AfterPipelineRestart())
			if !kafkasync.Unreachable(err) {
				t.Errorf("got the error %v, want an unreachable server", err)
			}

			if err := server.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			db.connect(t)
			id++
			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d)", id))

			p = db.resumeWithRetries(t, p.pos, p.memory)
			p.wantLines(t, fmt.Sprintf("t c id=%d", id))
		}
	})
}

// If the connection breaks inside a transaction, the transaction is reread from its first row.
func TestStream_RereadsTransactionAfterDisconnect(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, body longtext)")
		// With the body, a few rows fill a batch, however fast they come.
		wanted := columns{"t": {"id", "body"}}
		p := db.startStream(t, wanted)

		// More than the batch, the queue and the network hold, so that the server has not sent the
		// end.
		const rows = 60
		db.run(t, "BEGIN")
		var want []string
		for i := range rows {
			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d, REPEAT('x', 1000000))", i))
			want = append(want, fmt.Sprintf("t c id=%d body of 1000000 bytes", i))
		}
		db.run(t, "COMMIT")

		from := p.pos
		for len(p.lines) == 0 {
			if _, err := p.next(t); err != nil {
				t.Fatal(err)
			}
		}

		db.run(t, "KILL "+dumpThread(t, db))
		if err := p.readUntilError(t); kafkasync.ClassOf(err) == kafkasync.Stop {
			t.Fatalf("a connection that broke: got %v, want a retry", err)
		}
		if len(p.lines) >= rows || p.pos != from {
			t.Fatalf("got %d rows and the position %s, want the connection to break before the end", len(p.lines), p.pos)
		}

		db.resumeStream(t, wanted, p.pos, p.memory).wantLines(t, want...)
	})
}

// The server closes the connection if nothing is read for too long, as while Kafka is unavailable.
// The stream reports that only after returning all earlier changes.
func TestStream_ResumesAfterNetWriteTimeout(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, body longtext)")
		s := db.newSource(t, db.selector(columns{"t": nil}))
		s.SetWriteTimeout(time.Second)
		p := db.startStreamOf(t, s)
		head := p.pos
		thread := dumpThread(t, db)

		// One complete transaction, then more data than the queue and the network can buffer.
		const rows = 80
		db.run(t, "INSERT INTO t VALUES (0, '')", "BEGIN")
		want := []string{"t c id=0"}
		for i := range rows {
			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d, REPEAT('x', 1000000))", i+1))
			want = append(want, fmt.Sprintf("t c id=%d", i+1))
		}
		db.run(t, "COMMIT")

		eventually(t, func() bool {
			rows, err := server.Query(t.Context(), "", "SELECT id FROM information_schema.processlist WHERE id = "+thread)
			if err != nil {
				t.Fatal(err)
			}
			return len(rows) == 0
		})

		err := p.readUntilError(t)
		if kafkasync.ClassOf(err) != kafkasync.Retry {
			t.Fatalf("a server that did not wait: got %v, want a retry", err)
		}
		if len(p.lines) < 2 || len(p.lines) > rows || p.pos == head {
			t.Fatalf("got %d rows and the position %s, want the buffered rows, and the end of the first transaction",
				len(p.lines), p.pos)
		}

		db.resumeStream(t, columns{"t": nil}, p.pos, p.memory).wantLines(t, want[1:]...)
	})
}

// dumpThread returns the id of the server's binlog dump connection. Those of other tests have
// ended.
func dumpThread(t *testing.T, db *database) string {
	t.Helper()
	var id string
	eventually(t, func() bool {
		rows, err := db.server.Query(t.Context(), "",
			"SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%' ORDER BY id DESC LIMIT 1")
		if err != nil {
			t.Fatal(err)
		}
		if len(rows) == 1 {
			id = rows[0][0]
		}
		return id != ""
	})
	return id
}

// If a network drops all packets, the connection does not break.
func TestStream_TimesOutOnSilentServer(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		const limit = 5 * time.Second
		took := readUntilTimeout(t, server)
		if took > limit {
			// The machine may have stalled. A Close that really blocks is slow on the second
			// attempt too.
			took = readUntilTimeout(t, server)
		}
		if took > limit {
			t.Errorf("got a Close of %v on a silent server, want at most %v", took, limit)
		}
	})
}

// readUntilTimeout reads from a server that goes silent until the stream fails, and returns how
// long Close then takes.
func readUntilTimeout(t *testing.T, server *devstack.MySQL) time.Duration {
	t.Helper()
	db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
	proxy := newProxy(t, server.Addr())
	cfg := db.config()
	cfg.URL = "mysql://root@" + proxy.addr()
	stream := db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"t": nil}))).stream

	db.run(t, "INSERT INTO t VALUES (1)")
	var b source.Batch
	for len(b.Changes) == 0 {
		if err := stream.Next(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
	}

	proxy.cut()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var err error
	for err == nil {
		err = stream.Next(ctx, &b)
	}
	if !kafkasync.Unreachable(err) || !strings.Contains(err.Error(), "has sent nothing") {
		t.Errorf("got the error %v, want a silent server reported", err)
	}

	began := time.Now()
	if err := stream.Close(); err != nil {
		t.Error(err)
	}
	return time.Since(began)
}

// A server that is silent on one connection may still be alive.
func TestStream_DoesNotTimeOutWhileServerAnswersQueries(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		proxy := newProxy(t, server.Addr())
		cfg := db.config()
		// So that each attempt is one connection.
		cfg.URL = "mysql://root@" + proxy.addr() + "/?tls=disabled"
		p := db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"t": nil})))

		db.run(t, "INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")

		proxy.slow.Store(proxy.dump.Load())
		close(proxy.since)
		db.run(t, "INSERT INTO t VALUES (2)")
		// Longer than the timeout for an unreachable server.
		ctx, cancel := context.WithTimeout(t.Context(), 17*time.Second)
		defer cancel()
		var err error
		for err == nil {
			var b source.Batch
			err = p.stream.Next(ctx, &b)
			if len(b.Changes) > 0 {
				t.Fatal("got a row over a silent connection, want none")
			}
		}

		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got the error %v, want the stream to keep waiting", err)
		}

		close(proxy.until)
		p.wantLines(t, "t c id=2")
	})
}

// The monitor's connection works, which must not count as a sign that the server is seeking.
func TestStream_EndsIfConnectionIsSilentBeforeFirstEvent(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		proxy := newProxy(t, server.Addr())
		cfg := db.config()
		proxy.dropDumpRequest.Store(true)
		cfg.URL = "mysql://root@" + proxy.addr() + "/?tls=disabled"
		p := db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"t": nil})))

		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second) // less than a seek may take
		defer cancel()
		var err error
		for err == nil {
			err = p.stream.Next(ctx, new(source.Batch))
		}

		if !strings.Contains(err.Error(), "has sent nothing") {
			t.Errorf("got the error %v, want a silent connection reported", err)
		}
	})
}

// A query may take minutes, so it has no timeout of its own.
func TestConnect_SetsTCPUserTimeout(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MariaDB(t))
	if after, err := mysql.TCPUserTimeout(db.openReader(t, columns{})); err != nil || after != 30*time.Second {
		t.Errorf("got a limit of %s (%v), want half a minute", after, err)
	}
}

func TestStream_ReportsNoLagWhenIdle(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)
		watched := p.stream

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var reading sync.WaitGroup
		reading.Go(func() {
			var b source.Batch
			for p.stream.Next(ctx, &b) == nil {
			}
		})

		var since time.Time
		eventually(t, func() bool {
			var left int64
			left, since = watched.Behind()
			return left == 0 && !since.IsZero()
		})
		eventually(t, func() bool {
			_, now := watched.Behind()
			return now.After(since)
		})

		cancel()
		reading.Wait()
		db.run(t, "INSERT INTO t VALUES (2)", "FLUSH LOGS", "INSERT INTO t SELECT id + 10 FROM t", "FLUSH LOGS")
		eventually(t, func() bool {
			left, _ := watched.Behind()
			return left > 300
		})
	})
}

// Without GTIDs, the dump starts at a file offset, and the server first sends the header of that
// file.
func TestStream_StaysConnectedWhenIdleWithoutGTIDs(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	db := newDatabase(t,
		startServer(t, "MySQL", map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"}),
		"CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"t": nil})

	var first time.Time
	p.readUntil(t, func() bool { // The end of the binlog was polled twice.
		left, since := p.stream.Behind()
		if first.IsZero() {
			first = since
		}
		return left == 0 && since.After(first)
	})

	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "t c id=1")

	// A new file contains only its header, and all of that is read.
	db.run(t,
		"SET sql_log_bin = 0",
		"CREATE TABLE later (id int PRIMARY KEY)",
		"INSERT INTO later VALUES (1)",
		"FLUSH BINARY LOGS")
	was := p.pos
	for p.pos == was || strings.HasSuffix(string(p.pos), ":4") {
		if _, err := p.next(t); err != nil {
			t.Fatal(err)
		}
	}

	p = db.resumeStream(t, columns{"t": nil, "later": nil}, p.pos, p.memory)
	p.readUntil(t, func() bool { return len(p.memory.Gaps()) > 0 })
	p.wantGaps(t, "later")
}

func TestFailover_StreamsFromWritableServer(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, primary *devstack.MySQL) {
		replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = replica.Close() })

		db := newDatabase(t, primary, "CREATE TABLE t (id int PRIMARY KEY)")
		both := "mysql://root@" + replica.Addr() + "," + primary.Addr() + "/"

		begin := func(from source.Position, memory *sourcetest.FakeState) (*streamReader, error) {
			s := newSource(t, mysql.Config{Flavour: primary.Flavour(), URL: both, ServerID: 9000 + nextID.Add(1)},
				db.selector(columns{"t": nil}))
			p := &streamReader{prefix: db.prefix(), memory: memory.AfterPipelineRestart(), pos: from}
			if from == "" {
				head, err := s.PrepareFirstStart(t.Context(), p.memory)
				if err != nil {
					return nil, err
				}
				from = head
			}

			var err error
			if p.stream, err = s.Open(t.Context(), from, p.memory); err == nil {
				t.Cleanup(func() { _ = p.stream.Close() })
			}
			return p, err
		}

		p, err := begin("", sourcetest.NewState())
		if err != nil {
			t.Fatal(err)
		}
		wantLaggingReplicaAwaited(t, db, replica, p)

		executed, err := primary.ExecutedGTIDs(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := replica.WaitForGTIDs(t.Context(), executed); err != nil {
			t.Fatal(err)
		}

		if err := primary.Exec(t.Context(), "", "SET GLOBAL read_only = ON"); err != nil {
			t.Fatal(err)
		}
		if err := p.readUntilError(t); kafkasync.ClassOf(err) != kafkasync.Retry ||
			!strings.Contains(err.Error(), "no longer accepts writes") {
			t.Fatalf("a primary that was demoted: got %v, want a retry on the new one", err)
		}

		_, err = begin(p.pos, p.memory)
		wantFault(t, err, kafkasync.Wait, "accepts writes")

		if err := replica.Promote(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := replica.Exec(t.Context(), db.name, "INSERT INTO t VALUES (2)"); err != nil {
			t.Fatal(err)
		}

		next, err := begin(p.pos, p.memory)
		if err != nil {
			t.Fatal(err)
		}
		next.wantLines(t, "t c id=2")

		wantOldPrimaryAvoided(t, db, replica, next)
	})
}

// proxy is a TCP proxy that can drop all data without closing its connections.
type proxy struct {
	listener net.Listener
	accepted atomic.Int32 // connections
	dead     chan struct{}
	// slow is the number, from 1, of the connection that delivers nothing from the server between
	// since and until.
	slow  atomic.Int32
	since chan struct{} // closed when the slow connection falls silent
	until chan struct{}

	dump            atomic.Int32 // the number of the connection that has last asked for the binlog
	dropDumpRequest atomic.Bool
}

// newProxy starts a proxy whose connections lead to each of the servers in turn.
func newProxy(t *testing.T, to ...string) *proxy {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	w := &proxy{listener: l, dead: make(chan struct{}), since: make(chan struct{}), until: make(chan struct{})}
	t.Cleanup(func() { _ = l.Close() })

	go func() {
		for i := 0; ; i++ {
			from, err := l.Accept()
			if err != nil {
				return
			}
			w.accepted.Add(1)
			t.Cleanup(func() { _ = from.Close() })

			server, err := new(net.Dialer).DialContext(t.Context(), "tcp", to[i%len(to)])
			if err != nil {
				return
			}
			t.Cleanup(func() { _ = server.Close() })
			go w.passRequests(int32(i+1), from, server)
			go w.passReplies(int32(i+1), server, from)
		}
	}()
	return w
}

func (p *proxy) addr() string { return p.listener.Addr().String() }

func (p *proxy) cut() { close(p.dead) }

func (p *proxy) passRequests(number int32, client, server net.Conn) {
	const dump, dumpGTID = 0x12, 0x1e // commands, which follow the sequence number 0

	p.pass(client, server, func(data []byte) bool {
		if len(data) > 4 && data[3] == 0 && (data[4] == dump || data[4] == dumpGTID) {
			p.dump.Store(number)
			return !p.dropDumpRequest.Load()
		}
		return true
	})
}

func (p *proxy) passReplies(number int32, server, client net.Conn) {
	p.pass(server, client, func([]byte) bool {
		if number == p.slow.Load() {
			select {
			case <-p.since:
				<-p.until
			default:
			}
		}
		return true
	})
}

// pass copies the data that admit accepts until the proxy is cut, and drops it from then on.
func (p *proxy) pass(from, to net.Conn, admit func([]byte) bool) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		admitted := admit(buf[:n])
		if err != nil {
			_ = to.Close()
			return
		}

		select {
		case <-p.dead:
		default:
			if admitted {
				_, _ = to.Write(buf[:n])
			}
		}
	}
}
