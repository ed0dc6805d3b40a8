package server

import (
	"context"
	"errors"
	"net"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// dialOnce makes a login with sslmode=prefer dial each address once, as libpq does. pgx dials again
// if the server has no TLS, or is unwanted. Behind a round robin over two servers, every login
// would then end at the same one. dialOnce modifies cfg. The caller logs in with the returned
// context, and then calls done.
func dialOnce(ctx context.Context, cfg *pgconn.Config) (_ context.Context, done func()) {
	if cfg.TLSConfig == nil || len(cfg.Fallbacks) != 1 || cfg.Fallbacks[0].TLSConfig != nil {
		return ctx, func() {}
	}

	// The context marks the login, because pgx also dials to cancel queries, from other goroutines.
	d := &loginDialer{dial: cfg.DialFunc, attempts: map[string]*tlsAttempt{}}
	validate := cfg.ValidateConnect

	cfg.DialFunc = d.dialOrReuse
	if validate != nil {
		cfg.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			err := validate(ctx, conn)
			if ctx.Value(d) != nil && errors.Is(markIfNotPrimary(err), redial.ErrOtherServer) {
				d.latest.unwanted = err
			}
			return err
		}
	}

	return context.WithValue(ctx, d, true), d.closeUnused
}

// loginDialer dials for one login.
type loginDialer struct {
	dial     pgconn.DialFunc
	attempts map[string]*tlsAttempt // the first connection to each address
	latest   *tlsAttempt
}

func (d *loginDialer) dialOrReuse(ctx context.Context, network, address string) (net.Conn, error) {
	if ctx.Value(d) == nil {
		return d.dial(ctx, network, address)
	}

	d.latest = d.attempts[address]
	switch {
	case d.latest == nil:
		conn, err := d.dial(ctx, network, address)

		d.latest = &tlsAttempt{Conn: conn}
		d.attempts[address] = d.latest
		if err != nil {
			return nil, err
		}
		return d.latest, nil
	case d.latest.unwanted != nil:
		return nil, d.latest.unwanted
	case d.latest.declined:
		d.latest.declined = false
		return d.latest.Conn, nil
	}
	return d.dial(ctx, network, address)
}

func (d *loginDialer) closeUnused() {
	for _, attempt := range d.attempts {
		if attempt.declined {
			_ = attempt.Conn.Close() // no session has begun
		}
	}
}

// tlsAttempt is a connection that stays open if the server declines TLS.
type tlsAttempt struct {
	net.Conn

	answered, declined bool
	unwanted           error // why the server was rejected
}

func (a *tlsAttempt) Read(p []byte) (int, error) {
	n, err := a.Conn.Read(p)
	if !a.answered && n > 0 {
		a.answered = true
		a.declined = n == 1 && p[0] == 'N'
	}
	return n, err
}

// NetConn lets peer.TCPConn find the socket.
func (a *tlsAttempt) NetConn() net.Conn { return a.Conn }

func (a *tlsAttempt) Close() error {
	if a.declined {
		return nil
	}
	return a.Conn.Close()
}
