package documents_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// balancer is a TCP load balancer, which sends each new connection to the next of its servers.
type balancer struct {
	addr string

	mu      sync.Mutex
	servers []string
	clients []net.Conn
}

func startBalancer(t *testing.T, servers ...string) *balancer {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	b := &balancer{addr: listener.Addr().String(), servers: servers}

	var all sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		b.route()
		all.Wait()
	})

	all.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", b.next(client))
			if err != nil {
				_ = client.Close()
				continue
			}
			all.Go(func() { copyAndClose(conn, client, conn) })
			all.Go(func() { copyAndClose(client, conn, client) })
		}
	})
	return b
}

// copyAndClose forwards one direction of a proxied connection, and then closes its destination.
func copyAndClose(to io.Writer, from io.Reader, destination io.Closer) {
	_, _ = io.Copy(to, from)
	_ = destination.Close()
}

// next returns "" if there is no server.
func (b *balancer) next(client net.Conn) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clients = append(b.clients, client)
	if len(b.servers) == 0 {
		return ""
	}
	b.servers = append(b.servers[1:], b.servers[0])
	return b.servers[len(b.servers)-1]
}

// route replaces the servers, and closes all connections.
func (b *balancer) route(servers ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, client := range b.clients {
		_ = client.Close()
	}
	b.servers, b.clients = servers, nil
}

// withReadURL returns the documents of a query on table t, for a source with a read replica.
func (db database) withReadURL(t *testing.T, readURL, sql string) source.Replicated {
	t.Helper()
	router, err := route.New("shop", []route.Rule{{Match: db.table("*")}}, route.Encoding{})
	must(t, err)

	var s loadable
	log := slog.New(slog.DiscardHandler)
	if db.kind == pg {
		s, err = postgres.New(postgres.Config{URL: db.url(), ReadURL: readURL, Slot: "s", Publication: "p"},
			postgres.Options{Selector: router, Logger: log})
	} else {
		s, err = mysql.New(mysql.Config{Flavour: db.kind, URL: db.url(), ReadURL: readURL, ServerID: 9000},
			mysql.Options{Selector: router, Logger: log})
	}
	must(t, err)

	l := s.NewLoader(func() source.Position { return "" })
	t.Cleanup(func() { l.Close(context.Background()) })
	return l.NewDocumentReader(source.Query{Table: db.table("t"), SQL: sql}).(source.Replicated)
}

func (db database) url() string { return db.server.URL(db.either(db.name, "")) }

// pauseReplay stops a replica from applying changes.
func (db database) pauseReplay(t *testing.T) {
	t.Helper()
	db.run(t, db.either("SELECT pg_wal_replay_pause(); "+
		"DO $$ BEGIN WHILE pg_get_wal_replay_pause_state() <> 'paused' LOOP END LOOP; END $$",
		"STOP REPLICA SQL_THREAD"))
}

func onReplica(t *testing.T, d source.Replicated) source.Documents {
	t.Helper()
	replica, err := d.ReaderOnReplica(t.Context(), time.Minute)
	must(t, err)
	return replica
}

// checkScanRefused checks that neither statement of a scan runs.
func checkScanRefused(t *testing.T, d source.Documents, why string) {
	t.Helper()
	if got, err := load(t.Context(), d, "1"); err == nil || !strings.Contains(err.Error(), why) || got[0] != "none" {
		t.Errorf("got %s and %v, want the error %q", got, err, why)
	}
	if got, _, err := d.Keys(t.Context(), "", 1); err == nil || !strings.Contains(err.Error(), why) {
		t.Errorf("got the keys %s and %v, want the error %q", got, err, why)
	}
}

func checkReplicaUnusable(t *testing.T, d source.Replicated, why string) {
	t.Helper()
	if _, err := d.ReaderOnReplica(t.Context(), time.Second); err == nil || !strings.Contains(err.Error(), why) {
		t.Errorf("got %v, want the error %q", err, why)
	}
}

const behind, diverged = "too far behind", "not in the primary's history"

func TestReadReplica_IsUsedOnlyIfCaughtUpAndNotDivergedFromPrimary(t *testing.T) {
	tier.Set(t, tier.Stores)
	onEachServer(t, func(t *testing.T, unrelated database) {
		p := newReplicaPair(t, unrelated.kind, nil)
		server, promote := p.replica()
		replica := database{p.kind, server, p.name}
		front := startBalancer(t, server.Addr())
		d := p.withReadURL(t, strings.Replace(replica.url(), server.Addr(), front.addr, 1),
			"SELECT id, v, "+p.either("inet_server_port()", "@@port")+" AS port FROM "+p.table("t"))

		document := func(v string, from database) string {
			_, port, _ := net.SplitHostPort(from.server.Addr())
			return fmt.Sprintf(`{"id":1,"v":%q,"port":%s}`, v, port)
		}

		p.run(t, p.either("SET synchronous_commit = off; ", "")+"UPDATE t SET v = 'new'")
		checkDocuments(t, onReplica(t, d), "1", document("new", replica))
		checkDocuments(t, d.(source.Documents), "1", document("new", p.database))

		listed := p.withReadURL(t, strings.Replace(replica.url(), server.Addr(), server.Addr()+","+p.server.Addr(), 1),
			"SELECT id, v, "+p.either("inet_server_port()", "@@port")+" AS port FROM "+p.table("t"))
		checkDocuments(t, onReplica(t, listed), "1", document("new", replica))
		checkReplicaUnusable(t, p.withReadURL(t, unrelated.url(), ""), diverged)

		replica.pauseReplay(t)
		p.run(t, "UPDATE t SET v = 'newer'")
		checkReplicaUnusable(t, d, behind)

		// The primary stands in for a second, current replica.
		front.route(server.Addr(), p.server.Addr())
		scan := onReplica(t, d)
		checkDocuments(t, scan, "1", document("newer", p.database))
		front.route(server.Addr())
		checkScanRefused(t, scan, behind)
		front.route()
		checkReplicaUnusable(t, d, "read_url")

		front.route(server.Addr())
		replica.run(t, p.either("SELECT pg_wal_replay_resume()", "START REPLICA SQL_THREAD"))
		scan = onReplica(t, d)
		checkDocuments(t, scan, "1", document("newer", replica))

		must(t, promote(t.Context()))
		replica.run(t, "UPDATE t SET v = 'promoted'")
		checkScanRefused(t, scan, diverged)
		checkReplicaUnusable(t, d, diverged)
	})
}

// An idle server does not send the WAL of an open transaction by itself.
func TestReaderOnReplica_DoesNotWaitForWALThatPrimaryHasNotFlushed(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	p := newReplicaPair(t, pg, nil)
	server, _ := p.replica()
	d := p.withReadURL(t, server.URL(p.name), "")

	open, err := pgx.Connect(t.Context(), p.url())
	must(t, err)
	defer func() { _ = open.Close(t.Context()) }()
	onReplica(t, d)

	for id := range 3 { // the background writer flushes the WAL every 15 seconds
		_, err = open.Exec(t.Context(), fmt.Sprintf("BEGIN; INSERT INTO t VALUES (%d, 'uncommitted')", id+2))
		must(t, err)
		_, err = d.ReaderOnReplica(t.Context(), 10*time.Second)
		must(t, err)
	}
}

func TestReaderOnReplica_DoesNotBlameDocumentForRecoveryConflict(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	p := newReplicaPair(t, pg, nil)
	server, _ := p.replica()
	replica := database{pg, server, p.name}
	replica.run(t, "ALTER SYSTEM SET max_standby_streaming_delay = 0", "SELECT pg_reload_conf()")
	scan := onReplica(t, p.withReadURL(t, replica.url(),
		"SELECT id, v FROM t WHERE v = 'new' OR pg_sleep(4)::text = ''"))

	var loading sync.WaitGroup
	defer loading.Wait()
	loading.Go(func() {
		// The retry on a new connection may still find the table locked.
		got, err := load(t.Context(), scan, "1")
		if err == nil && got[0] != `{"id":1,"v":"new"}` || strings.HasPrefix(got[0], "refused") {
			t.Errorf("got %s and %v, want the new row or an error", got, err)
		}
	})

	devtest.Until(t, time.Minute, "the query on the standby", func() bool {
		const sleeping = "SELECT 1 / count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
		return server.Exec(t.Context(), p.name, sleeping) == nil
	})
	p.run(t, "BEGIN; LOCK t; UPDATE t SET v = 'new'; COMMIT")
}

func TestReadReplica_ServesDocumentsEvenIfItsOwnBinlogIsDisabled(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	p := newReplicaPair(t, mysql.MariaDB, nil)
	withoutBinlog := devstack.MySQLConfig{Settings: map[string]string{"skip_log_bin": "1"}}
	server, err := p.server.(*devstack.MySQL).StartReplica(t.Context(), withoutBinlog)
	must(t, err)
	t.Cleanup(func() { _ = server.Close() })

	p.run(t, "UPDATE t SET v = 'new'")
	d := p.withReadURL(t, server.URL(""), "SELECT id, v, @@log_bin + 0 AS binlog FROM "+p.table("t"))
	checkDocuments(t, onReplica(t, d), "1", `{"id":1,"v":"new","binlog":0}`)
}

func TestReaderOnReplica_RefusesStandbyOnAnotherTimeline(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	p := newReplicaPair(t, pg, nil)
	p.run(t, "CREATE ROLE reader LOGIN", "GRANT SELECT ON t TO reader")
	sibling, promote := p.replica()
	cascaded, err := sibling.(*devstack.Postgres).StartStandby(t.Context(), devstack.PostgresConfig{})
	must(t, err)
	t.Cleanup(func() { _ = cascaded.Close() })

	d := p.withReadURL(t, strings.Replace(cascaded.URL(p.name), "//postgres@", "//reader@", 1),
		"SELECT id, current_user::text AS role FROM t")
	checkDocuments(t, onReplica(t, d), "1", `{"id":1,"role":"reader"}`)

	p.run(t, "GRANT pg_read_all_stats TO reader")
	scan := onReplica(t, d)

	must(t, promote(t.Context()))
	must(t, sibling.Exec(t.Context(), p.name, "UPDATE t SET v = 'promoted'"))
	devtest.Until(t, time.Minute, "the new timeline", func() bool {
		return cascaded.Exec(t.Context(), p.name, "SELECT 1 / count(*) FROM t WHERE v = 'promoted'") == nil
	})

	p.run(t, "INSERT INTO t SELECT n, 'passes the LSN of the standby' FROM generate_series(2, 10000) n")
	checkScanRefused(t, scan, diverged)
}
