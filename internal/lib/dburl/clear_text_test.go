package dburl_test

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	myserver "github.com/kafkasync/kafkasync/source/mysql/server"
)

// clearTextServer is a MySQL server that asks for the password in clear text.
type clearTextServer struct {
	certificate *tls.Certificate // nil for a server without TLS
	atOnce      bool             // it asks in its greeting, and not by a switch of the plugin
}

// serve returns all that the client has sent, decrypted.
func (s clearTextServer) serve(conn net.Conn) []byte {
	defer conn.Close()

	var received bytes.Buffer
	sequence := byte(0)
	send := func(body string) {
		_, _ = conn.Write(append([]byte{byte(len(body)), 0, 0, sequence}, body...))
		sequence++
	}
	receive := func() {
		var header uint32
		_ = binary.Read(conn, binary.LittleEndian, &header)
		_, _ = io.CopyN(&received, conn, int64(header&0xffffff))
		sequence++
	}

	plugin := "caching_sha2_password"
	if s.atOnce {
		plugin = "mysql_clear_password"
	}
	send(string(mysqlGreeting(s.certificate != nil, plugin)))
	receive()

	if s.certificate != nil {
		conn = tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{*s.certificate}})
		receive()
	}

	send("\xfemysql_clear_password\x00")
	receive()
	return received.Bytes()
}

func TestMySQL_SendsClearTextPasswordOnlyToVerifiedServer(t *testing.T) {
	const password = "the-password"
	ca := "&ssl-ca=" + trustTestCA(t) + "/ca"
	c := issueCertificates()

	for name, tt := range map[string]struct {
		query   string
		server  clearTextServer
		wantFix string // "" if the server gets the password
	}{
		"no TLS offered":   {"", clearTextServer{}, "tls=verify-full"},
		"in the greeting":  {"", clearTextServer{atOnce: true}, "ALTER USER"},
		"TLS disabled":     {"tls=disabled", clearTextServer{}, "tls=verify-full"},
		"TLS preferred":    {"", clearTextServer{certificate: &c.genuine}, "tls=verify-full"},
		"TLS required":     {"tls=required", clearTextServer{certificate: &c.selfSigned}, "tls=verify-full"},
		"unknown CA":       {"tls=verify-ca" + ca, clearTextServer{certificate: &c.selfSigned}, "set ssl-ca"},
		"verified CA":      {"tls=verify-ca" + ca, clearTextServer{certificate: &c.otherHost}, ""},
		"verified in full": {"tls=verify-full" + ca, clearTextServer{certificate: &c.genuine}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			listener := must(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))
			defer listener.Close()

			received := make(chan []byte, 1)
			go func() {
				if conn, err := listener.Accept(); err == nil {
					received <- tt.server.serve(conn)
				}
			}()

			url := "mysql://cdc@" + listener.Addr().String() + "/?" + tt.query
			cfg := myserver.Config{Flavour: myserver.MySQL, URL: url, Password: password, ServerID: 1}
			_, err := must(myserver.NewDialer(cfg, "shop", "test", slog.New(slog.DiscardHandler))).Connect(t.Context())

			if got, want := bytes.Contains(<-received, []byte(password)), tt.wantFix == ""; got != want {
				t.Errorf("the server has the password: got %t, want %t", got, want)
			}
			if _, fault := kafkasync.FaultOf(err); !strings.Contains(fault.Fix, tt.wantFix) {
				t.Errorf("got %v, want the fix %q", err, tt.wantFix)
			}
		})
	}
}
