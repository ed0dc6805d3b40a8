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

func openTarget(t *testing.T, name string, settings map[string]string) target.Writer {
	t.Helper()

	cfg := targets.Config{Kind: name}
	cfg.Set("index", "products")
	for key, value := range settings {
		cfg.Set(key, value)
	}

	opened, err := targets.Named(name).Open(cfg, "s")
	if err != nil {
		t.Fatal(err)
	}
	return opened.Target.Writer
}

// errorOfTrialWrite makes a target call its server, and returns the error's text.
func errorOfTrialWrite(t *testing.T, writer target.Writer) string {
	return fmt.Sprint(writer.TryWrite(t.Context(), target.Document{ID: "1"}))
}

func writeFile(t *testing.T, path string, content []byte) string {
	t.Helper()

	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func writePEM(t *testing.T, blockType string, content []byte) string {
	t.Helper()

	text := pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: content})
	return writeFile(t, filepath.Join(t.TempDir(), "file.pem"), text)
}

// startMutualTLSServer starts a server that requires a client certificate, and answers with 418.
func startMutualTLSServer(t *testing.T) *httptest.Server {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusTeapot)
	}))
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)

	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

func TestOpen_SendsClientCertificateAndNamesTLSMistakes(t *testing.T) {
	server := startMutualTLSServer(t)

	private, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	cert := writePEM(t, "CERTIFICATE", server.Certificate().Raw)
	key := writePEM(t, "PRIVATE KEY", private)

	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		const page = "<html><title>400 The plain HTTP request was sent to HTTPS port</title></html>"
		http.Error(w, page, http.StatusBadRequest)
	}))
	defer proxy.Close()

	tests := []struct {
		name     string
		settings map[string]string
		want     string
	}{
		{"a client certificate", map[string]string{"url": server.URL, "ca": cert, "cert": cert, "key": key}, "418"},
		{"no client certificate", map[string]string{"url": server.URL, "ca": cert}, "the target's cert and key"},
		{"plain HTTP to a TLS port", map[string]string{"url": proxy.URL}, "use https://"},
	}

	for _, kind := range []string{"opensearch", "http"} {
		for _, tt := range tests {
			writer := openTarget(t, kind, tt.settings)

			if got := errorOfTrialWrite(t, writer); !strings.Contains(got, tt.want) {
				t.Errorf("%s with %s: got %s, want %q", kind, tt.name, got, tt.want)
			}
		}
	}
}
