package mysql_test

import (
	"context"
	"errors"
	"regexp"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// passCounter is a pipeline's state that counts the passes of its stores.
type passCounter struct {
	source.PipelineState

	passes int
}

func (c *passCounter) ReconcileStores(context.Context) error {
	c.passes++
	return nil
}

func (*passCounter) TruncatedTables() []string { return nil }

// A test cannot change the machine's host name, so it changes the identity that was saved.
func TestResume_TellsRecreatedContainerFromFailover(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	primary := startServer(t, "MariaDB", nil)
	replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = replica.Close() })

	for _, c := range []struct {
		name   string
		server *devstack.MySQL
		stop   func() error
		passes int
	}{
		{"a replica after a clean shutdown", replica, replica.Stop, 1},
		{"the same disk after a clean shutdown", primary, primary.Stop, 0},
		{"a disk that was in use", primary, primary.Kill, 1},
	} {
		db, p := streamOneRow(t, primary)
		if c.server == replica {
			executed, err := primary.ExecutedGTIDs(t.Context())
			if err := errors.Join(err, replica.WaitForGTIDs(t.Context(), executed)); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(p.stream.Close(), c.stop(), c.server.Start(t.Context())); err != nil {
			t.Fatal(err)
		}

		memory := &passCounter{PipelineState: p.memory.AfterPipelineRestart()}
		uuid := regexp.MustCompile(`[0-9a-f-]{36}`)
		renamed := uuid.ReplaceAllString(string(memory.SourceSpecificState()), "11111111-2222-3333-4444-555555555555")
		memory.SetSourceSpecificState(source.Position(renamed))

		there := &database{server: c.server, name: db.name}
		stream, err := there.newSourceWithSkips(t, there.config(),
			db.selector(columns{"t": nil})).Open(t.Context(), p.pos, memory)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if err := stream.Close(); err != nil || memory.passes != c.passes {
			t.Errorf("%s: got %d passes and %v, want %d", c.name, memory.passes, err, c.passes)
		}
	}
}
