package documents

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

type namedConn struct {
	fakeDatabase

	server string
}

func (c *namedConn) IsCloneOf(id string) bool { return c.server != id }

func TestLoader_ReconnectsOnlyIfPipelineChangesServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := 0
		l := New(Database[*namedConn]{
			Connect: func(context.Context, source.Position) (*namedConn, error) {
				dials++
				return &namedConn{server: []string{"clone", "original", "original"}[dials%3]}, nil
			},
			Explain: func(err error) error { return err },
		}, func() source.Position { return "" })

		for _, step := range []struct {
			pipeline, want string
			dials          int
		}{
			{"original", "original", 1},
			{"original", "original", 1},
			{"", "original", 1},
			{"clone", "clone", 3},
			{"unreachable", "", 11},
		} {
			l.FollowServer(step.pipeline)
			got := ""
			err := l.WithConn(t.Context(), func(_ context.Context, c *namedConn) error {
				got = c.server
				return nil
			})
			if got != step.want || dials != step.dials || (err == nil) != (got != "") {
				t.Errorf("got %q and %v after %d dials, want %+v", got, err, dials, step)
			}
			wait.For(t.Context(), time.Hour)
		}
	})
}
