package postgres_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// connectCase is one way to authenticate, with the expected result.
type connectCase struct {
	name      string
	database  string // its role is <database>_cdc
	url       string // address and parameters
	password  string
	what, fix string // of the expected Fault; "": the login succeeds
}

// connectAndRead runs PrepareFirstStart, opens a stream and reads a change, which uses all kinds of
// connections.
func (c connectCase) connectAndRead(t *testing.T, p *checkFixture) error {
	t.Helper()
	s, err := postgres.New(c.config(p), postgres.Options{
		Application: "kafkasync test", Selector: p.rules, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	return c.readFrom(t, p, s)
}

// readFrom is connectAndRead for an existing source.
func (c connectCase) readFrom(t *testing.T, p *checkFixture, s *postgres.Source) error {
	t.Helper()
	head, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState())
	if err != nil {
		return err
	}

	stream, err := s.Open(t.Context(), head, sourcetest.NewStateAfterCrashInSetup())
	if err != nil {
		return err
	}

	p.runSQL(t, "INSERT INTO products VALUES (1, 'one');")
	if err := stream.Next(t.Context(), new(source.Batch)); err != nil {
		t.Error(err)
	}
	if err := stream.Close(); err != nil {
		t.Error(err)
	}

	p.awaitSlotReleased(t)
	p.runSQL(t, fmt.Sprintf("SELECT pg_drop_replication_slot('%s'); DROP PUBLICATION %s; DELETE FROM products;", p.cfg.Slot, p.cfg.Publication))
	return nil
}

func (c connectCase) config(p *checkFixture) postgres.Config {
	cfg := p.cfg
	host, query, _ := strings.Cut(c.url, "?")
	cfg.URL = fmt.Sprintf("postgres://%s@%s/%s?%s", p.role, host, p.database, query)
	cfg.Password = c.password
	return cfg
}

// tryEach tries each case with a stream and with Check. Both must report the same cause, and no
// other.
func tryEach(t *testing.T, fixtures map[string]*checkFixture, cases []connectCase) {
	t.Helper()
	for _, e := range cases {
		t.Run(e.name, func(t *testing.T) {
			p := fixtures[e.database]
			err := e.connectAndRead(t, p)
			for errors.Is(err, syscall.ECONNRESET) {
				// With TLS 1.3 the server may refuse the certificate while we are writing, and then
				// the connection reset can hide its reason. A run tries again, and so does this
				// test.
				err = e.connectAndRead(t, p)
			}

			if e.what == "" {
				if err != nil {
					t.Fatalf("got %v, want no error", err)
				}
				return
			}

			var fault *kafkasync.Fault
			if !errors.As(err, &fault) || fault.Class == kafkasync.Retry || !strings.Contains(fault.What, e.what) ||
				!strings.Contains(fault.Fix, e.fix) {
				t.Fatalf("got %v, want %q and the fix %q", err, e.what, e.fix)
			}

			before := p.cfg
			p.cfg = e.config(p)
			defer func() { p.cfg = before }()
			f := p.requireProblem(t, fails, "P04", e.what)
			if all := p.check(t); len(all) != 1 || !strings.Contains(f.Fix, e.fix) {
				t.Errorf("check: got %+v, want the one finding with the fix %q", all, e.fix)
			}
			if text := fmt.Sprint(err, f); e.password != "" && strings.Contains(text, e.password) {
				t.Errorf("got %s, want no password in it", text)
			}
		})
	}
}

// tlsServer returns a server with TLS. It accepts tls_cdc only over TLS, cert_cdc only with a
// client certificate, and scram_cdc with a password.
func tlsServer(t *testing.T) (*devstack.Postgres, map[string]*checkFixture) {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent(devtest.DefaultPostgresVersion()))
	s, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version:  devtest.DefaultPostgresVersion(),
		Settings: map[string]string{"max_slot_wal_keep_size": slotLimit, "fsync": "off"},
		TLS:      []string{"localhost"},
		HBA: []string{
			"hostssl all tls_cdc 127.0.0.1/32 trust", "hostssl all cert_cdc 127.0.0.1/32 cert",
			"host all scram_cdc 127.0.0.1/32 scram-sha-256", "host all tls_cdc,cert_cdc 127.0.0.1/32 reject",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})

	fixtures := map[string]*checkFixture{}
	for _, name := range []string{"tls", "cert", "scram"} {
		if err := s.CreateDatabase(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		fixtures[name] = newCheckFixture(t, s.URL(name))
	}
	return s, fixtures
}

func TestConnect_ReportsCauseOfTLSOrPasswordFailure(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s, fixtures := tlsServer(t)
	t.Run("TLS", func(t *testing.T) { verifyTLS(t, s, fixtures) })
	t.Run("password", func(t *testing.T) { verifyPassword(t, s, fixtures) })
}

func verifyTLS(t *testing.T, s *devstack.Postgres, fixtures map[string]*checkFixture) {
	ip := s.Addr()
	name := strings.Replace(s.Addr(), "127.0.0.1", "localhost", 1)
	trusts := "?sslmode=verify-full&sslrootcert=" + s.CA()
	cert, key := clientCertificate(t, s, "cert_cdc")
	otherCert, otherKey := clientCertificate(t, s, "tls_cdc")
	stranger, _ := tlsServer(t)
	strange, strangeKey := clientCertificate(t, stranger, "cert_cdc")

	garbage := filepath.Join(t.TempDir(), "garbage.pem")
	if err := os.WriteFile(garbage, []byte("no certificate"), 0o600); err != nil {
		t.Fatal(err)
	}

	tryEach(t, fixtures, []connectCase{
		{name: "verified in full", database: "tls", url: name + trusts},
		{name: "verified by its authority only", database: "tls", url: ip + strings.Replace(trusts, "full", "ca", 1)},
		{name: "not verified", database: "tls", url: ip + "?sslmode=require"},
		{name: "preferred", database: "tls", url: ip},
		{
			name: "another authority", database: "tls", url: name + "?sslmode=verify-full&sslrootcert=" + stranger.CA(),
			what: "is not signed by a trusted CA", fix: "set sslrootcert",
		},
		{
			name: "the authorities of the system", database: "tls", url: name + "?sslmode=verify-full",
			what: "is not signed by a trusted CA", fix: "set sslrootcert",
		},
		{
			name: "another host name", database: "tls", url: ip + trusts,
			what: "is not valid for the host 127.0.0.1; it is valid for localhost", fix: "use a name from the certificate",
		},
		{
			name: "none against a server that wants it", database: "tls", url: ip + "?sslmode=disable",
			what: "from this machine without TLS", fix: "set sslmode=verify-full",
		},
		{
			name: "a file that is not there", database: "tls",
			url:  ip + "?sslmode=verify-full&sslrootcert=" + garbage + ".gone",
			what: garbage + ".gone: no such file", fix: "correct sslmode, sslrootcert",
		},
		{
			name: "a file of another kind", database: "tls", url: ip + "?sslmode=verify-full&sslrootcert=" + garbage,
			what: "the TLS settings of the URL cannot be used", fix: "correct sslmode, sslrootcert",
		},
		{name: "a client certificate", database: "cert", url: name + trusts + "&sslcert=" + cert + "&sslkey=" + key},
		{
			name: "no client certificate", database: "cert", url: name + trusts,
			what: "requires a client certificate for role cert_cdc", fix: "set sslcert and sslkey",
		},
		{
			name: "a client certificate of another role", database: "cert",
			url:  name + trusts + "&sslcert=" + otherCert + "&sslkey=" + otherKey,
			what: "requires a client certificate for role cert_cdc", fix: "whose common name is the role",
		},
		{
			name: "a client certificate of another authority", database: "cert",
			url:  name + trusts + "&sslcert=" + strange + "&sslkey=" + strangeKey,
			what: "the server rejects the client certificate of kafkasync", fix: "a CA in the server's ssl_ca_file",
		},
	})

	renewCertificates(t, fixtures["tls"], name, stranger.CA(), s.CA())

	plain := newCheckFixture(t, sharedDatabase(t))
	tryEach(t, map[string]*checkFixture{"plain": plain}, []connectCase{{
		name: "a server without TLS", database: "plain", url: devtest.Postgres(t).Addr() + "?sslmode=verify-full",
		what: "the server does not accept TLS", fix: "ssl = on",
	}})
}

// renewCertificates writes a new CA certificate to the URL's file while the source is in use.
func renewCertificates(t *testing.T, p *checkFixture, address, before, after string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "ca.pem")
	write := func(from string) {
		text, err := os.ReadFile(from)
		if err == nil {
			err = os.WriteFile(file, text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	write(before)
	e := connectCase{name: "renewed", database: "tls", url: address + "?sslmode=verify-full&sslrootcert=" + file}
	s, err := postgres.New(e.config(p), postgres.Options{
		Application: "kafkasync test", Selector: p.rules, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := e.readFrom(t, p, s); err == nil || !strings.Contains(err.Error(), "is not signed by a trusted CA") {
		t.Errorf("got %v, want the authority refused", err)
	}

	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	err = e.readFrom(t, p, s)
	if kafkasync.ClassOf(err) != kafkasync.Wait ||
		!strings.Contains(err.Error(), "the TLS settings of the URL cannot be used") {
		t.Errorf("with an empty file: got %v, want a fault of class wait about the TLS settings", err)
	}

	write(after)
	if err := e.readFrom(t, p, s); err != nil {
		t.Errorf("after the CA file was replaced: got %v, want no error", err)
	}
}

func clientCertificate(t *testing.T, s *devstack.Postgres, role string) (cert, key string) {
	t.Helper()
	cert, key, err := s.ClientCertificate(role)
	if err != nil {
		t.Fatal(err)
	}
	return cert, key
}

// awkwardPassword is a password with characters that must be escaped in a URL, or would end a part
// of it.
const awkwardPassword = `p@ss:w/o?r#d&x=%41+ "'\ü`

func verifyPassword(t *testing.T, s *devstack.Postgres, fixtures map[string]*checkFixture) {
	fixtures["scram"].runSQL(t, "ALTER ROLE scram_cdc PASSWORD '"+strings.ReplaceAll(awkwardPassword, "'", "''")+"';")
	trusts := "?sslmode=verify-full&sslrootcert=" + s.CA()
	ip := s.Addr()
	name := strings.Replace(s.Addr(), "127.0.0.1", "localhost", 1)

	tryEach(t, fixtures, []connectCase{
		{name: "right", database: "scram", url: ip, password: awkwardPassword},
		{name: "right, without TLS", database: "scram", url: ip + "?sslmode=disable", password: awkwardPassword},
		{
			name: "bound to the TLS channel", database: "scram",
			url: name + trusts + "&channel_binding=require", password: awkwardPassword,
		},
		{
			name: "wrong", database: "scram", url: ip, password: awkwardPassword + "!",
			what: "rejects the password of role scram_cdc", fix: "set source.postgres.password",
		},
		{
			name: "none", database: "scram", url: ip,
			what: "requires a password for role scram_cdc, but none is configured", fix: "set source.postgres.password",
		},
		{
			name: "no TLS channel to be bound to", database: "scram",
			url: ip + "?sslmode=disable&channel_binding=require", password: awkwardPassword,
			what: "channel binding", fix: "sslmode=verify-full",
		},
	})
}
