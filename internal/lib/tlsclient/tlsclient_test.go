package tlsclient_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
)

// start returns a server that requires a client certificate, and a client config that trusts it.
func start(t *testing.T) (*httptest.Server, *tls.Config) {
	t.Helper()
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)

	cfg := &tls.Config{RootCAs: x509.NewCertPool()}
	cfg.RootCAs.AddCert(server.Certificate())
	return server, cfg
}

func get(t *testing.T, url string, cfg *tls.Config) error {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}

	client := &http.Client{Transport: &http.Transport{TLSClientConfig: cfg, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func TestAdvice_NamesCauseOfRefusal(t *testing.T) {
	server, trusting := start(t)
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()

	for want, tt := range map[string]struct {
		url    string
		change func(*tls.Config)
	}{
		"set the store's ca": {server.URL, func(c *tls.Config) { c.RootCAs = x509.NewCertPool() }},
		"use a host name":    {server.URL, func(c *tls.Config) { c.ServerName = "other.invalid" }},
		"renew": {
			server.URL,
			func(c *tls.Config) { c.Time = func() time.Time { return time.Now().AddDate(500, 0, 0) } },
		},
		"client certificate": {server.URL, func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }},
		"does not use TLS":   {strings.Replace(plain.URL, "http", "https", 1), func(*tls.Config) {}},
	} {
		cfg := trusting.Clone()
		tt.change(cfg)
		if err := get(t, tt.url, cfg); err == nil || !strings.Contains(tlsclient.Advice(err, true, "https"), want) {
			t.Errorf("got %v, want an error with the advice %q", err, want)
		}
	}

	if got := tlsclient.Advice(io.EOF, false, "rediss"); !strings.Contains(got, "use rediss://") {
		t.Errorf("got %q for a closed plain connection, want the advice to use TLS", got)
	}
}

func TestCertificate_IsSentEvenDuringRenewal(t *testing.T) {
	server, _ := start(t)
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "client.pem")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}

	whole := tlsclient.Certificate{Cert: file, Key: file}
	if _, err := tlsclient.NewConfig(file, whole, false); err == nil {
		t.Error("got no error, want one for a url without TLS")
	}
	if _, err := tlsclient.NewConfig(file, tlsclient.Certificate{Cert: file}, true); err == nil {
		t.Error("got no error, want one for a missing key")
	}

	cfg, err := tlsclient.NewConfig(file, whole, true)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if err := get(t, server.URL, cfg); err != nil {
		t.Errorf("got %v, want the certificate accepted", err)
	}
}
