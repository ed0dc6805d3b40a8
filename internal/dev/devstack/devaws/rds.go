package devaws

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// StartRDSPostgresProxy returns the address of an RDS stand-in that proxies a server without
// passwords. The stand-in requires TLS, and an IAM token as the password.
func (a *Account) StartRDSPostgresProxy(t testing.TB, server string) string {
	t.Helper()
	return a.startAuthenticatingProxy(t, server, (*handshake).authenticatePostgres)
}

// StartRDSMySQLProxy returns the address of an RDS stand-in that proxies a MySQL or MariaDB server
// whose user has no password. The stand-in requires TLS, and an IAM token as the password.
func (a *Account) StartRDSMySQLProxy(t testing.TB, server string) string {
	t.Helper()
	return a.startAuthenticatingProxy(t, server, (*handshake).authenticateMySQL)
}

// DropDatabaseConnections closes all connections to the RDS proxies, as a failover does. The
// proxies then refuse all credentials issued so far. The fake MSK and OpenSearch services still
// accept those credentials, because a Kafka client relies on the expiry that it was given.
func (a *Account) DropDatabaseConnections() {
	a.mu.Lock()
	defer a.mu.Unlock()

	for _, k := range a.keys {
		k.expiredForRDS = true
	}
	for _, c := range a.databaseConns {
		_ = c.Close()
	}
	a.databaseConns = nil
}

// handshake holds both sides of a proxied database connection while the client authenticates.
type handshake struct {
	account        *Account
	tls            *tls.Config
	client, server net.Conn
}

func (h *handshake) verify(token, user string) error {
	return h.account.VerifyDatabaseToken(token, h.client.LocalAddr().String(), user)
}

// startAuthenticatingProxy accepts connections, and forwards those for which authenticate succeeds.
func (a *Account) startAuthenticatingProxy(t testing.TB, server string, authenticate func(*handshake) error) string {
	t.Helper()
	certified := httptest.NewTLSServer(nil) // only for its certificate
	certified.Close()

	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var accepting sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		accepting.Wait()
	})

	accepting.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}

			l := &handshake{account: a, tls: &tls.Config{Certificates: certified.TLS.Certificates}, client: client}
			if l.server, err = new(net.Dialer).DialContext(t.Context(), "tcp", server); err != nil {
				_ = client.Close()
				continue
			}

			a.mu.Lock()
			a.databaseConns = append(a.databaseConns, client)
			a.mu.Unlock()
			go l.authenticateAndRelayTraffic(authenticate) // ends when either side closes its connection
		}
	})
	return listener.Addr().String()
}

func (h *handshake) authenticateAndRelayTraffic(authenticate func(*handshake) error) {
	if authenticate(h) == nil {
		go func() {
			_, _ = io.Copy(h.server, h.client)
			_ = h.server.Close()
		}()
		_, _ = io.Copy(h.client, h.server)
	}

	_ = h.client.Close()
	_ = h.server.Close()
}

func (h *handshake) authenticatePostgres() error {
	first, err := pgproto3.NewBackend(h.client, h.client).ReceiveStartupMessage()
	if _, secure := first.(*pgproto3.SSLRequest); !secure {
		return errors.Join(err, errors.New("the client has not asked for TLS"))
	}

	if _, err := h.client.Write([]byte("S")); err != nil {
		return err
	}
	h.client = tls.Server(h.client, h.tls)

	client := pgproto3.NewBackend(h.client, h.client)
	server := pgproto3.NewFrontend(h.server, h.server)
	message, err := client.ReceiveStartupMessage()
	if err != nil {
		return err
	}

	server.Send(message)
	if startup, ok := message.(*pgproto3.StartupMessage); ok { // otherwise it is a cancel request
		user := startup.Parameters["user"]

		client.Send(&pgproto3.AuthenticationCleartextPassword{})
		if err := client.Flush(); err != nil {
			return err
		}

		answer, err := client.Receive()
		password, ok := answer.(*pgproto3.PasswordMessage)
		if !ok {
			return errors.Join(err, errors.New("the client has sent no password"))
		}

		if err := h.verify(password.Password, user); err != nil {
			message := fmt.Sprintf("PAM authentication failed for user %q", user)
			client.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "28000", Message: message})
			return errors.Join(err, client.Flush())
		}
	}
	return server.Flush()
}

const (
	mysqlTLS        = 0x08 // CLIENT_SSL, in the second byte of the capabilities
	mysqlHeader     = 32   // bytes of a handshake response before the user's name
	mysqlAuthSwitch = 0xfe
)

// authenticateMySQL forwards the server's greeting, makes the client switch to mysql_clear_password
// as RDS does, and authenticates to the server without a password.
func (h *handshake) authenticateMySQL() error {
	client := &mysqlPacketConn{conn: h.client}
	server := &mysqlPacketConn{conn: h.server}
	greeting := server.read()
	if server.err != nil {
		return server.err
	}

	// Advertise TLS. In the greeting, the flag follows the server version, the connection ID, the
	// salt and the first byte of the capabilities.
	greeting[bytes.IndexByte(greeting, 0)+15] |= mysqlTLS
	client.write(greeting)

	if len(client.read()) != mysqlHeader {
		return errors.New("the client has not asked for TLS")
	}

	h.client = tls.Server(h.client, h.tls)
	client.conn = h.client

	response := client.read()
	client.write(append([]byte{mysqlAuthSwitch}, "mysql_clear_password\x00"...))
	token := bytes.TrimSuffix(client.read(), []byte{0})
	if client.err != nil {
		return client.err
	}

	user, rest, _ := bytes.Cut(response[mysqlHeader:], []byte{0})
	if err := h.verify(string(token), string(user)); err != nil {
		client.write([]byte("\xff\x15\x04#28000Access denied")) // error 1045
		return err
	}

	response[1] &^= mysqlTLS
	// Forward the client's handshake response without the scrambled password.
	server.write(slices.Concat(response[:mysqlHeader], user, []byte{0, 0}, rest[1+rest[0]:]))
	result := server.read()
	if len(result) > 0 && result[0] == mysqlAuthSwitch {
		server.write(nil)
		result = server.read()
	}

	client.write(result)
	return errors.Join(client.err, server.err)
}

// mysqlPacketConn reads and writes packets of the MySQL wire protocol. After the first error, all
// further reads and writes do nothing.
type mysqlPacketConn struct {
	conn     net.Conn
	sequence byte
	err      error
}

func (p *mysqlPacketConn) read() []byte {
	var header [4]byte
	if p.err == nil {
		_, p.err = io.ReadFull(p.conn, header[:])
	}
	if p.err != nil {
		return nil
	}

	p.sequence = header[3] + 1
	payload := make([]byte, binary.LittleEndian.Uint32(header[:])&0xffffff)
	_, p.err = io.ReadFull(p.conn, payload)
	return payload
}

func (p *mysqlPacketConn) write(payload []byte) {
	if p.err == nil {
		header := binary.LittleEndian.AppendUint32(nil, uint32(len(payload))|uint32(p.sequence)<<24)
		_, p.err = p.conn.Write(append(header, payload...))
		p.sequence++
	}
}
