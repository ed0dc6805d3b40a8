package main_test

import (
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestStatus_TrustsConfiguredCertificate(t *testing.T) {
	server := httptest.NewUnstartedServer(statusHandler(t, unhealthyStatus()))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()

	cert := writeTempFile(t, "cert.pem",
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	_, port, err := net.SplitHostPort(server.Listener.Addr().String())
	if err != nil {
		t.Fatalf("reading the server's address: %v", err)
	}

	// The certificate is for example.com and 127.0.0.1, but not for localhost.
	path := configFile(t, "http: {listen: 'localhost:"+port+"', tls: {cert: '"+cert+"', key: unread.pem}}")
	for _, args := range [][]string{
		{"status", "-c", path},
		// as the container image's health check does
		{"status", "-c", path, "--address", "localhost:" + port},
		{"status", "-c", path, "--address", "127.0.0.1:" + port},
	} {
		if got := runCommand(t.Context(), args...); got.exit != 0 {
			t.Errorf("%s: got %+v, want success", args, got)
		}
	}

	plain := serveNode(t, statusHandler(t, unhealthyStatus()))
	got := runCommand(t.Context(), "status", "-c", path, "--address", plain)
	want := "a node responds at " + plain + ", but the TLS handshake failed"
	if got.exit != 1 || !strings.Contains(got.stderr, want) || !strings.Contains(got.stderr, "restart the node") {
		t.Errorf("a node without TLS: got %+v, want %q and what to do", got, want)
	}
}
