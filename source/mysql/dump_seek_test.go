package mysql

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// The server is real, but the pauses between the questions to it pass in simulated time.
func TestSeek_EndsIfServerNeverGotRequest(t *testing.T) {
	tier.Set(t, tier.Integration)

	for _, server := range []*devstack.MySQL{devtest.MySQL(t), devtest.MariaDB(t)} {
		idle := openIdleConnection(t, server)

		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), seekTimeout)
			defer cancel()

			d := &dump{binlogConn: &binlogConn{thread: idle.server.thread}}
			d.watchSeek(ctx, idle)

			if d.binlogConn.timeoutFault() == nil {
				t.Errorf("%s: got a seek of %s, want it to end as silent", server.Flavour(), seekTimeout)
			}
		})
	}
}

// openIdleConnection returns once the server shows that the connection waits for a command.
func openIdleConnection(t *testing.T, server *devstack.MySQL) binlogServer {
	t.Helper()
	cfg := Config{Flavour: server.Flavour(), URL: server.URL(""), ServerID: 1}
	unused := struct{ source.Selector }{}
	s, err := New(cfg, Options{Selector: unused, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	c, err := s.connectTo(t.Context(), server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.close)

	idle := binlogServer{source: s, server: c.server}
	err = wait.Until(t.Context(), func() (bool, error) {
		running, err := idle.isRunningQuery(t.Context())
		return !running, err
	})
	if err != nil {
		t.Fatal(err)
	}

	return idle
}
