package server

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestLogin_DialsOnceIfTLSIsPreferred(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	version := devtest.DefaultPostgresVersion()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))
	secure, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: version, TLS: []string{"localhost"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = secure.Close() })

	for server, wantTLS := range map[*devstack.Postgres]bool{secure: true, devtest.Postgres(t): false} {
		cfg, err := Settings(Config{URL: "postgres://postgres@" + server.Addr() + "/postgres?sslmode=prefer"}, "test")
		if err != nil {
			t.Fatal(err)
		}

		dials := 0
		cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			dials++
			return Dial(ctx, network, address)
		}

		if _, err := login(t.Context(), Pin(cfg, func(Identity) bool { return false })); !errors.Is(err, ErrOtherServer) {
			t.Errorf("got %v, want %v", err, ErrOtherServer)
		}

		conn, err := login(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}

		var gotTLS bool
		err = conn.QueryRow(t.Context(), "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()").Scan(&gotTLS)
		Close(t.Context(), conn)
		if err != nil || gotTLS != wantTLS || dials != 2 {
			t.Errorf("got %v, TLS %t and %d dials for two logins, want TLS %t and 2", err, gotTLS, dials, wantTLS)
		}
	}
}
