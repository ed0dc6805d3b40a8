package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

// selfSignedCertificate returns a certificate, and a file that holds it with its key.
func selfSignedCertificate(t *testing.T) (cert tls.Certificate, file string) {
	t.Helper()
	server := httptest.NewTLSServer(nil)
	server.Close()
	cert = server.TLS.Certificates[0]

	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})...)

	file = filepath.Join(t.TempDir(), "client.pem")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return cert, file
}

// countClientCertificates accepts Postgres's SSLRequest, and hangs up after the TLS handshake.
func countClientCertificates(ctx context.Context, conn net.Conn, own tls.Certificate) int {
	defer conn.Close()
	const sslRequestSize = 8
	if _, err := io.CopyN(io.Discard, conn, sslRequestSize); err != nil {
		return 0
	}
	if _, err := io.WriteString(conn, "S"); err != nil {
		return 0
	}

	secure := tls.Server(conn, &tls.Config{
		Certificates: []tls.Certificate{own}, ClientAuth: tls.RequestClientCert, SessionTicketsDisabled: true,
	})
	if err := secure.HandshakeContext(ctx); err != nil {
		return 0
	}
	return len(secure.ConnectionState().PeerCertificates)
}

func TestLogin_PresentsClientCertificate(t *testing.T) {
	cert, file := selfSignedCertificate(t)
	cfg, err := Settings(Config{URL: "postgres://cdc@127.0.0.1/shop?sslmode=require&sslcert=" + file + "&sslkey=" + file}, "test")
	if err != nil {
		t.Fatal(err)
	}

	client, server := net.Pipe()
	cfg.DialFunc = func(context.Context, string, string) (net.Conn, error) { return client, nil }
	presented := make(chan int, 1)
	go func() { presented <- countClientCertificates(t.Context(), server, cert) }()

	if _, err := login(t.Context(), cfg); err == nil {
		t.Fatal("got a connection, want an error after the server has hung up")
	}
	if got := <-presented; got != 1 {
		t.Errorf("got %d client certificates, want 1", got)
	}
}
