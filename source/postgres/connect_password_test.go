package postgres_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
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
