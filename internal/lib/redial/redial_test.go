package redial

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

type fakeConn struct{ closed bool }

func (c *fakeConn) Close() error {
	c.closed = true
	return nil
}

func TestIdle_ReplacesAllConnectionsTogether(t *testing.T) {
	for _, cause := range []string{"nothing", "age", "a timeout", "Reconnect", "Clear"} {
		synctest.Test(t, func(t *testing.T) {
			var pool Idle[*fakeConn]
			ctx := t.Context()
			idle, inUse := &fakeConn{}, &fakeConn{}
			_, epoch := pool.Take()
			wait.For(ctx, MaxAge-time.Second)
			pool.Put(idle, epoch)

			switch cause {
			case "age":
				wait.For(ctx, time.Second)
			case "a timeout":
				pool.End(epoch)
			case "Reconnect":
				pool.Reconnect()
			case "Clear":
				pool.Clear()
			}

			got, next := pool.Take()
			pool.Put(inUse, epoch)
			want := cause != "nothing"
			if (got == nil) != want || idle.closed != want || inUse.closed != want {
				t.Errorf("after %s: got %v, and closed %v and %v, want replaced = %t", cause, got, idle, inUse, want)
			}

			pool.End(epoch)
			if want && pool.Current() != next {
				t.Errorf("after %s: got another epoch, want the new connections kept", cause)
			}
		})
	}
}

func TestWatch_EndsStreamOnlyIfAddressHasMoved(t *testing.T) {
	// One letter for each connection, repeated: s is the stream's server and o another, in upper
	// case if it is a primary. - is a failed connection.
	for name, test := range map[string]struct {
		servers, warning string
		moved            time.Duration
	}{
		"no change":                          {servers: "S"},
		"a switchover":                       {servers: "O", moved: 15 * time.Second},
		"a move to a replica":                {servers: "o", moved: 45 * time.Second},
		"alternating with the new primary":   {servers: "sO", moved: 15 * time.Second},
		"a replica that starts to alternate": {servers: strings.Repeat("s", Attempts+1) + "O", moved: 45 * time.Second},
		"alternating with the old primary":   {servers: "oS"},
		"alternating between replicas":       {servers: "oos"},
		"the old primary for half a minute":  {servers: strings.Repeat("o", 2*Attempts) + "S"},
		"two primaries":                      {servers: "OSS", warning: "alternates"},
		"some connections fail":              {servers: "--S"},
		"all connections fail":               {servers: "-", warning: "wrong password"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()

			n := -1
			began := time.Now()
			var warning error
			err := Watch(ctx, func(context.Context) (Server, error) {
				n++
				c := test.servers[n%len(test.servers)]
				if c == '-' {
					return Server{}, errors.New("wrong password")
				}
				return Server{Same: c == 's' || c == 'S', Primary: c == 'S' || c == 'O'}, nil
			}, func(why error) {
				if why != nil {
					warning = why
				}
			})

			moved := errors.Is(err, ErrMoved)
			if moved != (test.moved > 0) || moved && time.Since(began) != test.moved {
				t.Errorf("%s: got %v after %s, want a move after %s (0: none)",
					name, err, time.Since(began), test.moved)
			}

			if (warning == nil) != (test.warning == "") || !strings.Contains(fmt.Sprint(warning), test.warning) {
				t.Errorf("%s: got the warning %v, want %q", name, warning, test.warning)
			}
		})
	}
}

func TestWatch_LogsInToReplicaOnceForEachCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const checks = 100
		ctx, cancel := context.WithTimeout(t.Context(), checks*checkInterval+time.Second)
		defer cancel()
		logins := 0
		probe := func(context.Context) (Server, error) {
			logins++
			return Server{Same: true}, nil
		}

		err := Watch(ctx, probe, func(error) {})

		if want := Attempts + checks - 1; err != nil || logins != want {
			t.Errorf("got %d logins and %v, want %d", logins, err, want)
		}
	})
}

func TestWatch_BacksOffWhileLoginIsRefused(t *testing.T) {
	for unreachable, want := range map[bool]string{
		false: "[15s 15s 15s 30s 1m0s 2m0s 2m0s 15s]",
		true:  "[15s 15s 15s 15s 15s 15s 15s 15s]",
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()

			var pauses []time.Duration
			last := time.Now()
			err := Watch(ctx, func(context.Context) (Server, error) {
				pauses = append(pauses, time.Since(last))
				last = time.Now()

				if len(pauses) < 7 {
					return Server{}, &kafkasync.Fault{Class: kafkasync.Wait, What: "no login", Unreachable: unreachable}
				}
				if len(pauses) == 8 {
					cancel()
				}
				return Server{Same: true, Primary: true}, nil
			}, func(error) {})

			if err != nil || fmt.Sprint(pauses) != want {
				t.Errorf("got the pauses %v and %v, want %s", pauses, err, want)
			}
		})
	}
}

func TestWhileBusy_CancelsOnlyIfServerIsIdle(t *testing.T) {
	for answers, want := range map[string]time.Duration{
		"i":  40 * time.Second,
		"b":  time.Hour,
		"ib": time.Hour,
		"-":  time.Hour,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := -1
			began := time.Now()

			err := WhileBusy(t.Context(), func(context.Context) (bool, error) {
				n++
				if answers == "-" {
					return false, errors.New("too many connections")
				}
				return answers[n%len(answers)] == 'b', nil
			}, func(ctx context.Context) error {
				wait.For(ctx, time.Hour)
				return ctx.Err()
			})

			if time.Since(began) != want || errors.Is(err, errSilent) != (want < time.Hour) {
				t.Errorf("answers %s: got %v after %s, want the end after %s", answers, err, time.Since(began), want)
			}
		})
	}
}
