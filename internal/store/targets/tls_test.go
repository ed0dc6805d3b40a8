package targets_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// openTarget returns a function that makes a target call its server, and returns the error's text.
func openTarget(t *testing.T, name string, settings map[string]string) func() string {
	t.Helper()
	cfg := targets.Config{Kind: name}
	cfg.Set("index", "products")
	for key, value := range settings {
		cfg.Set(key, value)
	}
	kind, _ := targets.Find(name)
	opened, err := kind.Open(cfg, "s")
	if err != nil {
		t.Fatal(err)
	}
	return func() string {
		return fmt.Sprint(opened.Target.Writer.TryWrite(t.Context(), target.Document{ID: "1"}))
	}
}

func writeFile(t *testing.T, path string, content []byte) string {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestOpen_SendsClientCertificateAndNamesTLSMistakes(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }))
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	private, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	cert := writeFile(t, filepath.Join(t.TempDir(), "cert"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	key := writeFile(t, filepath.Join(t.TempDir(), "key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<html><title>400 The plain HTTP request was sent to HTTPS port</title></html>", http.StatusBadRequest)
	}))
	defer proxy.Close()
	for _, kind := range []string{"opensearch", "http"} {
		for want, settings := range map[string]map[string]string{
			"418":                       {"url": server.URL, "ca": cert, "cert": cert, "key": key},
			"the target's cert and key": {"url": server.URL, "ca": cert},
			"use https://":              {"url": proxy.URL},
		} {
			if got := openTarget(t, kind, settings)(); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %q", kind, got, want)
			}
		}
	}
}
