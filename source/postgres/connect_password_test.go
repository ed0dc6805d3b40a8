package postgres_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	pgserver "github.com/kafkasync/kafkasync/source/postgres/server"
)

func TestConnect_ReadsRotatedPasswordFile(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil, "host all postgres_cdc 127.0.0.1/32 scram-sha-256")
	p := newCheckFixture(t, s.url("postgres"))
	file := filepath.Join(t.TempDir(), "password")
	p.cfg.Password = renewed.SecretFile(file)
	connector, err := pgserver.NewConnector(p.cfg, "test", nil)
	if err != nil {
		t.Fatal(err)
	}

	for _, password := range []string{"first", "second"} {
		p.runSQL(t, "ALTER ROLE "+p.role+" PASSWORD '"+password+"';")
		if _, err := connector.Open(t.Context()); err == nil || !strings.Contains(err.Error(), "password") ||
			strings.Contains(err.Error(), "IAM") {
			t.Fatalf("before the file has the password %s: got %v, want a refusal", password, err)
		}

		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		conn, err := connector.Open(t.Context())
		if err != nil {
			t.Fatalf("once the file has the password %s: %v", password, err)
		}
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestConnect_RepeatsRefusalUntilPasswordChanges(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil, "host all postgres_cdc 127.0.0.1/32 scram-sha-256")
	p := newCheckFixture(t, s.url("postgres"))
	p.runSQL(t, "ALTER ROLE "+p.role+" PASSWORD 'right';")

	file := filepath.Join(t.TempDir(), "password")
	must(t, os.WriteFile(file, []byte("wrong"), 0o600))
	p.cfg.Password = renewed.SecretFile(file)

	ctx := lockout.WithRecord(t.Context())
	refusals := map[*pgconn.PgError]bool{} // each attempt that reaches the server has its own
	connect := func() error {
		settings, err := pgserver.Settings(p.cfg, "test")
		must(t, err)

		conn, err := pgserver.Connect(ctx, settings)
		if err == nil {
			pgserver.Close(ctx, conn)
		}
		return err
	}

	const attempts = 30
	for range attempts {
		err := connect()
		refusal, ok := errors.AsType[*pgconn.PgError](err)
		if !ok {
			t.Fatalf("got %v, want the server's refusal", err)
		}
		refusals[refusal] = true
	}
	if len(refusals) > attempts/3 {
		t.Errorf("got %d logins for %d attempts, want most of them to repeat an earlier refusal", len(refusals), attempts)
	}

	must(t, os.WriteFile(file, []byte("right"), 0o600))
	must(t, connect())
}
