package web_test

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// reporter is a Reporter and an Operator with fixed answers.
type reporter struct {
	status api.Status
	ready  error
	hours  map[string][]api.Minute
	asked  chan struct{} // if set: receives a value when Status is called
	answer chan struct{} // if set: Status waits until it is closed

	later atomic.Pointer[api.Status] // if set: replaces status

	events  []api.Event
	letters []api.DeadLetter

	commands []api.Command // the commands received
	result   api.Result
	refuse   error
}

func (r *reporter) ExecuteCommand(_ context.Context, o api.Command) (api.Result, error) {
	r.commands = append(r.commands, o)
	return r.result, r.refuse
}

func (r *reporter) Status(context.Context) api.Status {
	if r.asked != nil {
		r.asked <- struct{}{}
		<-r.answer
	}
	return *diagnosistest.Status(*cmp.Or(r.later.Load(), &r.status))
}

func (r *reporter) Summary(ctx context.Context) api.Status { return r.Status(ctx).Summarized() }

func (r *reporter) History() map[string][]api.Minute { return r.hours }

func (r *reporter) DeadLetters(context.Context, string) ([]api.DeadLetter, error) {
	return r.letters, nil
}

func (r *reporter) Events() []api.Event { return r.events }

func (r *reporter) Ready() error { return r.ready }

// startServer serves until the test ends, and returns the server's URL.
func startServer(t *testing.T, cfg web.Config, r *reporter, metrics prometheus.Gatherer) string {
	t.Helper()
	return "http://" + serveUntil(t.Context(), t, cfg, r, metrics)
}

// serveUntil serves until ctx ends, and returns the server's address.
func serveUntil(ctx context.Context, t *testing.T, cfg web.Config, r *reporter, metrics prometheus.Gatherer) string {
	t.Helper()
	cfg.Listen = "127.0.0.1:0"
	server := newServer(t, cfg, r, metrics)
	ln, err := server.Listen(ctx)
	if err != nil {
		t.Fatalf("listening: %v", err)
	}

	done := make(chan error, 1)
	go func() { done <- server.Serve(ctx, ln) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Errorf("serving: got %v, want nil after the context has ended", err)
		}
	})
	return ln.Addr().String()
}

func newServer(t *testing.T, cfg web.Config, r *reporter, metrics prometheus.Gatherer) *web.Server {
	t.Helper()
	server, err := web.New(cfg, r, r, metrics, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatalf("New: %v", err)
	}
	return server
}

type answer struct {
	code   int
	header http.Header
	body   string
}

func request(t *testing.T, method, url, authorization string) answer {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, http.NoBody)
	if err != nil {
		t.Fatalf("making a request: %v", err)
	}
	if authorization != "" {
		req.Header.Set("Authorization", authorization)
	}
	return send(t, http.DefaultClient, req)
}

func send(t *testing.T, client *http.Client, req *http.Request) answer {
	t.Helper()
	resp, err := client.Do(req)
	if err != nil {
		t.Fatalf("%s %s: %v", req.Method, req.URL, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("reading the answer to %s %s: %v", req.Method, req.URL, err)
	}
	return answer{resp.StatusCode, resp.Header, string(body)}
}

// checkGolden compares output with a golden file in testdata, which -update rewrites.
func checkGolden(t *testing.T, name, got string) {
	t.Helper()
	file := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
			t.Fatalf("writing the golden file: %v", err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatalf("reading the golden file: %v", err)
	}
	if got != string(want) {
		t.Errorf("%s differs; if that is meant, it needs a line in CHANGELOG.md\ngot:\n%s\nwant:\n%s", file, got, want)
	}
}

func TestListen_ReturnsFaultIfAddressIsInUse(t *testing.T) {
	var lc net.ListenConfig
	taken, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatalf("taking a port: %v", err)
	}
	defer taken.Close()
	addr := taken.Addr().String()

	_, err = newServer(t, web.Config{Listen: addr}, &reporter{}, prometheus.NewRegistry()).Listen(t.Context())
	var fault *kafkasync.Fault
	if !errors.As(err, &fault) {
		t.Fatalf("got %v, want a Fault", err)
	}
	if !strings.Contains(fault.What, addr) || !strings.Contains(fault.What, "in use") {
		t.Errorf("got What %q, want it to say that %s is in use", fault.What, addr)
	}
	if !strings.Contains(fault.Fix, "http.listen") {
		t.Errorf("got Fix %q, want it to name http.listen", fault.Fix)
	}
}

func TestListen_FailsIfAddressDoesNotBelongToThisMachine(t *testing.T) {
	// 192.0.2.0/24 is reserved for documentation, so no machine has this address.
	_, err := newServer(t, web.Config{Listen: "192.0.2.1:7480"},
		&reporter{}, prometheus.NewRegistry()).Listen(t.Context())
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "not an address of this machine") {
		t.Errorf("got %v (class %s), want a stop because the address is not of this machine",
			err, kafkasync.ClassOf(err))
	}
}

func TestNew_RejectsInvalidConfig(t *testing.T) {
	tests := []struct {
		name string
		cfg  web.Config
		want string
	}{
		{"no port", web.Config{Listen: "127.0.0.1"}, "http.listen"},
		{"certificate without key", web.Config{Listen: "127.0.0.1:0", CertFile: "web.pem"}, "http.tls"},
		{"key without certificate", web.Config{Listen: "127.0.0.1:0", KeyFile: "web.key"}, "http.tls"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := web.New(tt.cfg, &reporter{}, nil, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want an error that names %s", err, tt.want)
			}
		})
	}
}

func TestConfig_PrintsNoTokens(t *testing.T) {
	cfg := web.Config{Listen: "127.0.0.1:7480", Token: "s3cret-write", ReadToken: "s3cret-read"}
	var logged strings.Builder
	slog.New(slog.NewJSONHandler(&logged, nil)).Info("config", "http", cfg)
	for _, text := range []string{
		fmt.Sprint(cfg), fmt.Sprintf("%+v", cfg), fmt.Sprintf("%#v", cfg),
		fmt.Sprintf("%+v", &cfg), logged.String(),
	} {
		if strings.Contains(text, "s3cret") {
			t.Errorf("got %q, want no token in it", text)
		}
		if !strings.Contains(text, "127.0.0.1:7480") {
			t.Errorf("got %q, want the address in it", text)
		}
	}
}

func TestServe_DrainsRequestsOnShutdown(t *testing.T) {
	r := &reporter{asked: make(chan struct{}), answer: make(chan struct{})}
	r.status.Cluster.ID = "shop"
	server := newServer(t, web.Config{Listen: "127.0.0.1:0"}, r, prometheus.NewRegistry())
	ln, err := server.Listen(t.Context())
	if err != nil {
		t.Fatalf("listening: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	served := make(chan error, 1)
	go func() { served <- server.Serve(ctx, ln) }()

	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet,
		"http://"+ln.Addr().String()+"/api/status", http.NoBody)
	if err != nil {
		t.Fatalf("making a request: %v", err)
	}

	body := make(chan string, 1)
	go func() {
		defer close(body)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Errorf("asking: %v", err)
			return
		}
		defer resp.Body.Close()
		got, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Errorf("reading: %v", err)
		}
		body <- string(got)
	}()

	<-r.asked
	cancel()
	waitRefused(t, ln.Addr().String())
	close(r.answer)

	if got := <-body; !strings.Contains(got, `"shop"`) {
		t.Errorf("got %q, want the whole status", got)
	}
	if err := <-served; err != nil {
		t.Errorf("serving: got %v, want nil", err)
	}
}

// waitRefused returns once the address refuses connections.
func waitRefused(t *testing.T, addr string) {
	t.Helper()

	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		var d net.Dialer
		conn, err := d.DialContext(t.Context(), "tcp", addr)
		if err != nil {
			return
		}
		conn.Close()
	}
	t.Fatalf("got connections to %s for a minute, want them refused", addr)
}

func TestServe_UsesConfiguredTLSCertificate(t *testing.T) {
	cfg := web.Config{Listen: "127.0.0.1:0"}
	var pool *x509.CertPool
	cfg.CertFile, cfg.KeyFile, pool = writeCertificate(t)
	server := newServer(t, cfg, &reporter{}, prometheus.NewRegistry())
	ln, err := server.Listen(t.Context())
	if err != nil {
		t.Fatalf("listening: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- server.Serve(ctx, ln) }()

	expectTrustedBy := func(trusted *x509.CertPool) {
		t.Helper()
		client := &http.Client{
			Transport: &http.Transport{
				TLSClientConfig:   &tls.Config{RootCAs: trusted, MinVersion: tls.VersionTLS13},
				DisableKeepAlives: true,
			},
		}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet,
			"https://"+ln.Addr().String()+"/healthz", http.NoBody)
		if err != nil {
			t.Fatalf("making a request: %v", err)
		}
		if got := send(t, client, req); got.code != http.StatusOK {
			t.Errorf("got %d, want 200", got.code)
		}
	}

	expectTrustedBy(pool)

	renewed, key, renewedPool := writeCertificate(t)
	if err := os.Rename(renewed, cfg.CertFile); err != nil {
		t.Fatal(err)
	}
	expectTrustedBy(pool) // the key is still that of the first certificate

	if err := os.Rename(key, cfg.KeyFile); err != nil {
		t.Fatal(err)
	}
	expectTrustedBy(renewedPool)

	if err := os.Remove(cfg.KeyFile); err != nil {
		t.Fatal(err)
	}
	expectTrustedBy(renewedPool) // and not that of the start

	cancel()
	if err := <-served; err != nil {
		t.Errorf("serving: got %v, want nil", err)
	}
}

func TestListen_ErrorForMissingCertificateIncludesFileName(t *testing.T) {
	cfg := web.Config{Listen: "127.0.0.1:0", CertFile: "no-such.pem", KeyFile: "no-such.key"}
	_, err := newServer(t, cfg, &reporter{}, prometheus.NewRegistry()).Listen(t.Context())
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "no-such.pem") ||
		!strings.Contains(err.Error(), "http.tls.cert") {
		t.Errorf("got %v, want a stop that names the file and http.tls.cert", err)
	}
}

// writeCertificate writes a certificate for 127.0.0.1 and returns a pool that trusts it.
func writeCertificate(t *testing.T) (certFile, keyFile string, pool *x509.CertPool) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatalf("making a key: %v", err)
	}

	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		NotBefore:    time.Now().Add(-time.Hour),
		NotAfter:     time.Now().Add(time.Hour),
		IPAddresses:  []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatalf("making a certificate: %v", err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatalf("encoding the key: %v", err)
	}

	dir := t.TempDir()
	write := func(name, kind string, der []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatalf("writing %s: %v", name, err)
		}
		return file
	}

	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatalf("parsing the certificate: %v", err)
	}
	pool = x509.NewCertPool()
	pool.AddCert(cert)
	return write("web.pem", "CERTIFICATE", der), write("web.key", "PRIVATE KEY", keyDER), pool
}
