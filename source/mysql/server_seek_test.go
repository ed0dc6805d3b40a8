package mysql

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// The server is real, but the pauses between the questions to it pass in simulated time.
func TestSeek_EndsIfServerNeverGotRequest(t *testing.T) {
	tier.Set(t, tier.Integration)

	for _, db := range []*devstack.MySQL{devtest.MySQL(t), devtest.MariaDB(t)} {
		idle := openIdleConnection(t, db)

		synctest.Test(t, func(t *testing.T) {
			const seekTimeout = 2 * time.Minute
			ctx, cancel := context.WithTimeout(t.Context(), seekTimeout)
			defer cancel()

			if !idle.AwaitIdleDump(ctx, idle.Server.Thread) {
				t.Errorf("%s: got a seek of %s, want it to end as silent", db.Flavour(), seekTimeout)
			}
		})
	}
}

// openIdleConnection returns once the server shows that the connection waits for a command.
func openIdleConnection(t *testing.T, db *devstack.MySQL) server.Pinned {
	t.Helper()
	cfg := Config{Flavour: db.Flavour(), URL: db.URL(""), ServerID: 1}
	d, err := server.NewDialer(cfg, "", "", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	c, err := d.ConnectTo(t.Context(), db.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)

	idle := d.Pin(c)
	err = wait.Until(t.Context(), func() (bool, error) {
		running, err := idle.IsRunningQuery(t.Context())
		return !running, err
	})
	if err != nil {
		t.Fatal(err)
	}

	return idle
}
