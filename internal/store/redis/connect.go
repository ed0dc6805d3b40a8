package redis

import (
	"context"
	"errors"
	"net"
	"syscall"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// newClient returns a client that follows its address to the current primary.
func newClient(options *goredis.Options, epochs *redial.Epoch) *goredis.Client {
	options.OnConnect = rejectReplica
	client := goredis.NewClient(options)
	client.AddHook(&redialHook{epochs, loginOf(options)})
	return client
}

func loginOf(options *goredis.Options) lockout.Login {
	return lockout.Login{
		Server: options.Addr,
		Identity: func() string {
			user, password := options.CredentialsProvider()
			return user + "\x00" + password
		},
		IsRefusal: func(err error) bool { return goredis.HasErrorPrefix(err, "WRONGPASS") },
		MaxPause:  lockout.MaxPause,
	}
}

// rejectReplica fails on a read-only replica. A replica lacks the latest writes, which would look
// like data loss and cause a reindex.
func rejectReplica(ctx context.Context, conn *goredis.Conn) error {
	info, err := conn.InfoMap(ctx, "replication").Result()
	if _, refused := errors.AsType[goredis.Error](err); refused {
		return nil // a proxy, or a missing privilege that TryWrite reports
	}
	if r := info["Replication"]; r["role"] == "slave" && r["slave_read_only"] != "0" {
		return errReplica
	}
	return err
}

var (
	errReplica = errors.New("READONLY: the server is a replica")
	errExpired = errors.New("the connection has expired")
)

// redialHook replaces a client's connections in each redial.Epoch. go-redis can only expire them
// one by one. So an expired connection refuses to write, which makes go-redis discard it, and the
// hook repeats the command. Redis has not run it, unless it is part of a pipeline: pipelines must
// be idempotent.
type redialHook struct {
	epochs *redial.Epoch
	login  lockout.Login
}

func (h *redialHook) DialHook(dial goredis.DialHook) goredis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		epoch := h.epochs.Current()
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}

		expiring := expiringConn{conn, func() bool { return h.epochs.Current() != epoch }}
		if raw, ok := conn.(syscall.Conn); ok { // with it, go-redis notices a closed idle connection
			return struct {
				expiringConn
				syscall.Conn
			}{expiring, raw}, nil
		}
		return expiring, nil
	}
}

func (h *redialHook) ProcessHook(send goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		return h.repeat(ctx, func(ctx context.Context) error { return send(ctx, cmd) })
	}
}

func (h *redialHook) ProcessPipelineHook(send goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		sent := false
		err := h.repeat(ctx, func(ctx context.Context) error {
			sent = true
			return send(ctx, cmds)
		})

		if !sent { // callers read the results of the commands
			for _, cmd := range cmds {
				cmd.SetErr(err)
			}
		}
		return err
	}
}

func (h *redialHook) repeat(ctx context.Context, send func(context.Context) error) (err error) {
	epoch := h.epochs.Current()
	for range connections + redial.Attempts {
		if err = h.login.Try(ctx, send); !errors.Is(err, errExpired) && !errors.Is(err, errReplica) {
			break
		}
	}

	if errors.As(err, new(*net.OpError)) {
		h.epochs.End(epoch)
	}
	return err
}

type expiringConn struct {
	net.Conn

	expired func() bool
}

func (c expiringConn) Write(p []byte) (int, error) {
	if c.expired() {
		return 0, errExpired
	}
	return c.Conn.Write(p)
}
