package documents_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// droppingConn forwards writes to a connection, and drops them while silent is set.
type droppingConn struct {
	to     net.Conn
	silent *atomic.Bool
}

func (c droppingConn) Write(p []byte) (int, error) {
	if c.silent.Load() {
		return len(p), nil
	}
	return c.to.Write(p)
}

// startProxy starts a proxy to the server and returns its address. The proxy drops the server's
// responses while silent is set.
func startProxy(t *testing.T, server string, silent *atomic.Bool) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)

	var all sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		all.Wait()
	})

	all.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", server)
			if err != nil {
				_ = client.Close()
				continue
			}
			context.AfterFunc(t.Context(), func() { _, _ = client.Close(), conn.Close() })
			all.Go(func() { copyAndClose(conn, client, conn) })
			all.Go(func() { copyAndClose(droppingConn{client, silent}, conn, client) })
		}
	})
	return listener.Addr().String()
}

// The loader's own timeout is also a context; see
// TestLoad_TimesOutOnUnresponsiveServerAndOpensAtMostThreeConnections.
func TestLoader_HonorsContextIfServerDoesNotRespond(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
		var silent atomic.Bool
		proxy := startProxy(t, db.server.Addr(), &silent)
		l := db.source(t, route.Encoding{}, nil, proxy).NewLoader(func() source.Position { return "" })
		defer l.Close(t.Context())
		d := l.NewDocumentReader(source.Query{Table: db.table("t")})

		for name, call := range map[string]func(context.Context) error{
			"Load": func(ctx context.Context) error {
				_, err := load(ctx, d, "1")
				return err
			},
			"Load without keys": func(ctx context.Context) error { return d.Load(ctx, nil, nil) },
			"Keys": func(ctx context.Context) error {
				_, _, err := d.Keys(ctx, "", 1)
				return err
			},
			"Await": func(ctx context.Context) error {
				return d.AwaitVisible(ctx, []source.Commit{{Pos: "0/1", Xid: 7}})
			},
		} {
			checkDocuments(t, d, "1", `{"id":1}`)

			silent.Store(true)
			// A backfill's commit, which needs no query to the server.
			must(t, d.AwaitVisible(t.Context(), []source.Commit{{At: time.Now()}}))
			for _, connection := range []string{"an open", "a new"} {
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				if err := call(ctx); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%s over %s connection: got %v, want the end of its context", name, connection, err)
				}
				cancel()
			}
			silent.Store(false)
		}
	})
}
