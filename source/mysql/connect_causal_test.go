package mysql_test

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// With causal reads, a Galera member that is cut off from its cluster fails every SELECT, also
// those that would show its role.
func TestStream_TurnsCausalReadsOffOnEveryConnection(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.MariaDB(t)
	db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")

	cfg := db.config()
	cfg.URL = "mysql://root@" + startCutOffMember(t, server.Addr()) + "/?tls=disabled"
	p := db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"t": nil})))

	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "t c id=1")
}

// startCutOffMember returns the address of a proxy that fails each SELECT of a connection, until
// that connection turns causal reads off.
func startCutOffMember(t *testing.T, server string) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })

	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go failCausalReads(t.Context(), client, server)
		}
	}()

	return l.Addr().String()
}

func failCausalReads(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return
	}
	defer server.Close()

	go func() {
		defer client.Close()
		_, _ = io.Copy(client, server)
	}()

	const (
		query   = "\x03"                                         // COM_QUERY
		refusal = "\xff\xb5\x04#HY000Lock wait timeout exceeded" // error 1205
	)

	// A failed write shows at the next read.
	for causal := true; ; {
		header, payload, err := readPacket(client)
		if err != nil {
			return
		}

		if strings.HasPrefix(string(payload), query+"SET SESSION wsrep_sync_wait = 0") {
			causal = false
		}

		if causal && strings.HasPrefix(string(payload), query+"SELECT") {
			_, _ = client.Write(append([]byte{byte(len(refusal)), 0, 0, 1}, refusal...))
		} else {
			_, _ = server.Write(append(header, payload...))
		}
	}
}

// readPacket reads a packet of the MySQL protocol.
func readPacket(r io.Reader) (header, payload []byte, err error) {
	header = make([]byte, 4)
	if _, err := io.ReadFull(r, header); err != nil {
		return nil, nil, err
	}

	payload = make([]byte, int(header[0])|int(header[1])<<8|int(header[2])<<16)
	_, err = io.ReadFull(r, payload)
	return header, payload, err
}
