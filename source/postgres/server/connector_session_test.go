package server

import (
	"maps"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestSupportedDeadClientSettings_KeepsAllOverTCPOnLinux(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn, err := pgconn.Connect(t.Context(), devtest.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	defer Close(t.Context(), conn)

	got, err := supportedDeadClientSettings(t.Context(), conn)
	if want := deadClientSettings(); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
