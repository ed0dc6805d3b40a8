package mysql_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	mysqlserver "github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestConnect_HonorsTLSModes(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for flavour := range flavours {
		t.Run(flavour, func(t *testing.T) {
			devtest.InstallComponents(t, devstack.Component(strings.ToLower(flavour)))
			start := devstack.StartMySQL
			if flavour == "MariaDB" {
				start = devstack.StartMariaDB
			}
			server, err := start(t.Context(), devstack.MySQLConfig{TLS: []string{"localhost"}, Password: "s3cret"})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = server.Close() })

			db := newDatabase(t, server,
				"CREATE TABLE t (id int PRIMARY KEY)",
				"CREATE USER cdc IDENTIFIED BY 'pass' REQUIRE SSL",
				"GRANT ALL ON *.* TO cdc")
			_, port, err := net.SplitHostPort(server.Addr())
			if err != nil {
				t.Fatal(err)
			}

			ca := "&ssl-ca=" + url.QueryEscape(server.CA())
			unrelatedCA := writeUnrelatedCA(t)

			for _, tt := range []struct{ host, query, want string }{
				{"localhost", "tls=verify-full" + ca, ""},
				{"127.0.0.1", "tls=verify-ca" + ca, ""},
				{"127.0.0.1", "tls=required", ""},
				{"127.0.0.1", "", ""}, // preferred
				{"127.0.0.1", "tls=verify-full" + ca, "the server's certificate is not valid for the host 127.0.0.1"},
				{"localhost", "tls=verify-full", "not signed by a trusted CA"},
				{"127.0.0.1", "tls=verify-ca", "not signed by a trusted CA"},
				{"localhost", "tls=verify-full&ssl-ca=" + url.QueryEscape(unrelatedCA), "not signed by a trusted CA"},
				{"127.0.0.1", "tls=disabled", "rejects user cdc"}, // the user requires TLS
			} {
				cfg := mysql.Config{
					Flavour: server.Flavour(), URL: "mysql://cdc@" + tt.host + ":" + port + "/?" + tt.query,
					Password: "pass", ServerID: 9000 + nextID.Add(1),
				}

				s := newSource(t, cfg, db.selector(columns{"t": nil}))
				memory := sourcetest.NewState()
				head, err := s.PrepareFirstStart(t.Context(), memory)
				if tt.want != "" {
					wantFault(t, err, kafkasync.Wait, tt.want)
					continue
				}
				if err != nil {
					t.Errorf("%s %s: %v", tt.host, tt.query, err)
					continue
				}

				stream, err := s.Open(t.Context(), head, memory.AfterPipelineRestart())
				if err != nil {
					t.Fatalf("%s %s: %v", tt.host, tt.query, err)
				}

				db.run(t, "INSERT INTO t VALUES (1)", "DELETE FROM t")
				var b source.Batch
				if err := stream.Next(t.Context(), &b); err != nil {
					t.Errorf("%s %s: %v", tt.host, tt.query, err)
				}
				if err := stream.Close(); err != nil {
					t.Error(err)
				}
			}

			// A certificate is renewed at runtime.
			cfg := mysql.Config{
				Flavour:  server.Flavour(),
				URL:      "mysql://cdc@localhost:" + port + "/?tls=verify-full&ssl-ca=" + url.QueryEscape(unrelatedCA),
				Password: "pass", ServerID: 9000 + nextID.Add(1),
			}
			s := newSource(t, cfg, db.selector(columns{"t": nil}))
			_, err = s.PrepareFirstStart(t.Context(), sourcetest.NewState())
			wantFault(t, err, kafkasync.Wait, "not signed by a trusted CA")

			overwriteFile(t, unrelatedCA, server.CA())
			if _, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState()); err != nil {
				t.Errorf("after the CA file was replaced: got %v, want no error", err)
			}
		})
	}
}

// overwriteFile gives a file the content of another one.
func overwriteFile(t *testing.T, file, by string) {
	t.Helper()
	text, err := os.ReadFile(by)
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// writeUnrelatedCA writes the certificate of a CA that has signed nothing.
func writeUnrelatedCA(t *testing.T) (path string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	cert := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	path = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestConnect_ReportsServerWithoutTLS(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		cfg := mysql.Config{Flavour: server.Flavour(), URL: server.URL("") + "?tls=required", ServerID: 7400}
		_, err := newSource(t, cfg, sourcetest.Selector{}).PrepareFirstStart(t.Context(), sourcetest.NewState())
		wantFault(t, err, kafkasync.Wait, "does not accept TLS", "tls=disabled")
	})
}

func TestConnect_SharesRefusalsAmongSources(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	for name, edit := range map[string]func(url string, i int) string{
		"TLS": func(url string, i int) string {
			return strings.Replace(url, "root@", fmt.Sprint("user", i, "@"), 1) + "?tls=required"
		},
		"password": func(url string, _ int) string { return strings.Replace(url, "root@", "root:wrong@", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			server := devtest.MariaDB(t)
			ctx := lockout.WithRecord(t.Context())
			causes := map[error]bool{}

			const sources = 30
			for i := range sources {
				cfg := mysql.Config{Flavour: server.Flavour(), URL: edit(server.URL(""), i), ServerID: 7400}
				_, err := newSource(t, cfg, sourcetest.Selector{}).PrepareFirstStart(ctx, sourcetest.NewState())
				wantFault(t, err, kafkasync.Wait, "the server", "")

				_, fault := kafkasync.FaultOf(err)
				causes[fault.Err] = true // each attempt that reaches the server has its own
			}

			if len(causes) > sources/3 {
				t.Errorf("got %d attempts of %d sources, want most of them to repeat an earlier refusal", len(causes), sources)
			}
		})
	}
}

func TestConfig_ValidatesURLs(t *testing.T) {
	for _, text := range []string{
		"mysql://cdc@db1",
		"mariadb://cdc@db1:3307,db2/shop?tls=disabled",
		"mysql://c%40dc:p%2Fw@[::1]:3306/?tls=required",
		"mysql://cdc:p@ss@db1/",
	} {
		if err := validate(mysql.Config{Flavour: "mysql", URL: text, ServerID: 1}); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}

	for text, want := range map[string]string{
		"postgres://cdc@db1":                         "begin with mysql://",
		"db1:3306":                                   "begin with mysql://",
		"mysql://db1":                                "no user",
		"mysql://:pw@db1":                            "no user",
		"mysql://cdc@":                               "empty host",
		"mysql://cdc@db1,,db2":                       "empty host",
		"mysql://cdc@db1:0":                          "not a port",
		"mysql://cdc@db1:http":                       "not a port",
		"mysql://cdc:s%zz@db1":                       "%25",
		"mysql://cdc@db1/?tls=on":                    "use verify-full",
		"mysql://cdc@db1/?sslmode=require":           "unknown parameter",
		"mysql://cdc@db1/?tls=required&tls=disabled": "one value",
		"mysql://cdc@db1/?tls=required&ssl-ca=/x":    "has no effect",
		"mysql://cdc@db1/?tls=verify-ca&ssl-ca=/x":   "no such file",
		"mysql://cdc@db1/?ssl-cert=/x":               "must be set together",
		"mysql://cdc@db1/#x":                         "#",
	} {
		err := validate(mysql.Config{Flavour: "mysql", URL: text, ServerID: 1})
		wantStop(t, err, want, "mysql://cdc@db1:3306")
		if strings.Contains(err.Error(), "s%zz") {
			t.Errorf("%s: got %v, want no password in it", text, err)
		}
	}
}

func TestConfig_RequiresServerIDAndKnownFlavour(t *testing.T) {
	wantStop(t, validate(mysql.Config{Flavour: "mysql", URL: "mysql://cdc@db1"}), "server_id")

	if err := validate(mysql.Config{Flavour: "oracle", URL: "mysql://cdc@db1", ServerID: 1}); err == nil {
		t.Error("got no error for an unknown flavour, want one")
	}
}

func TestConfig_HidesPassword(t *testing.T) {
	cfg := mysql.Config{Flavour: "mysql", URL: "mysql://cdc:hidden@db1", Password: "hidden"}

	marshaled, err := cfg.MarshalText()
	text := cfg.String() + cfg.GoString() + cfg.LogValue().String() + string(marshaled)
	if err != nil || strings.Contains(text, "hidden") {
		t.Errorf("got %q %v, want no secret", text, err)
	}
}

func validate(cfg mysql.Config) error {
	_, err := mysqlserver.NewDialer(cfg, "", "", nil)
	return err
}
