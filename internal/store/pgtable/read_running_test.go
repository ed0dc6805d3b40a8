package pgtable

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A count that the server is working on must not be given up.
func TestIsRunning_FindsStatementOfAnotherSession(t *testing.T) {
	tier.Set(t, tier.Integration)
	opened, err := New(Config{URL: devtest.Database(t), Table: "public.products"}, "copy")
	if err != nil {
		t.Fatal(err)
	}

	table := opened.Reader.(*tableTarget)
	statement := "SELECT pg_sleep(20) -- " + devtest.Topic(t)
	running := func() bool {
		is, err := table.isRunning(t.Context(), statement)
		if err != nil {
			t.Fatal(err)
		}
		return is
	}

	if running() {
		t.Error("got a running statement before it was sent, want none")
	}

	var work sync.WaitGroup
	t.Cleanup(work.Wait)
	work.Go(func() { // ends with the test
		_ = table.withConn(t.Context(), func(ctx context.Context, conn *session) error {
			return conn.Exec(ctx, statement)
		})
	})
	devtest.Until(t, time.Minute, "the statement is found", running)
}
