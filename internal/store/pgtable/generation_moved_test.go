package pgtable_test

import (
	"context"
	"io"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Two databases stand in for two servers, and the address moves before each use of a connection.
func TestCreate_MovedAddressIsNoDataLoss(t *testing.T) {
	tier.Set(t, tier.Integration)

	var names []string
	for range 2 {
		db := newDatabase(t)
		db.exec("CREATE TABLE products (id int PRIMARY KEY)")
		names = append(names, db.conn.Config().Database)
	}

	address := alternateBetweenDatabases(t, devtest.Postgres(t).Addr(), names)
	dest := open(t, pgtable.Config{
		URL:     "postgres://postgres@" + address + "/shop?sslmode=disable",
		Table:   "public.products",
		Columns: columns(1, "id", "integer"),
	})

	ctx := reconnectingContext{Context: t.Context(), reconnect: dest.Marker.Reconnect}
	if err := dest.Marker.Create(ctx, generation, target.Owner{}); err != nil {
		t.Errorf("got the error %v, want the reindex to start on one of the servers", err)
	}
}

// reconnectingContext retires a target's connections whenever the target waits for one.
type reconnectingContext struct {
	context.Context //nolint:containedctx // it is a context

	reconnect func()
}

func (c reconnectingContext) Done() <-chan struct{} {
	c.reconnect()
	return c.Context.Done()
}

// alternateBetweenDatabases returns the address of a proxy whose connections lead to each of the
// databases in turn.
func alternateBetweenDatabases(t *testing.T, server string, databases []string) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })

	go func() {
		for i := 0; ; i++ {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go forwardToDatabase(t.Context(), client, server, databases[i%len(databases)])
		}
	}()

	return l.Addr().String()
}

func forwardToDatabase(ctx context.Context, client net.Conn, address, database string) {
	defer client.Close()
	first, err := pgproto3.NewBackend(client, client).ReceiveStartupMessage()
	login, ok := first.(*pgproto3.StartupMessage)
	if err != nil || !ok {
		return
	}

	server, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return
	}

	login.Parameters["database"] = database
	message, _ := login.Encode(nil) // it was decoded a moment ago
	_, _ = server.Write(message)    // an error shows at the next read

	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	_, _ = io.Copy(client, server)
}
