package server

import (
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// HostTimeout bounds the first attempt to query each of the other servers in the URL: see
// wait.RetryOnTimeout.
const HostTimeout = 3 * time.Second

// DistinctHosts returns the URL's servers without duplicates; pgx lists each once per TLS mode.
func DistinctHosts(settings *pgx.ConnConfig) []string {
	all := []string{joinHostPort(settings.Host, settings.Port)}
	for _, f := range settings.Fallbacks {
		if a := joinHostPort(f.Host, f.Port); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}

func joinHostPort(host string, port uint16) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

// IsMultiHost reports whether the URL lists several servers.
func IsMultiHost(conn *pgx.ConnConfig) bool { return len(DistinctHosts(conn)) > 1 }

// requirePrimaryIfMultiHost makes a URL with several servers connect to the primary, unless the
// URL sets target_session_attrs. The publication and the heartbeat cannot be written on a standby.
func requirePrimaryIfMultiHost(conn *pgx.ConnConfig) {
	if conn.ValidateConnect == nil && IsMultiHost(conn) {
		conn.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	}
}

// splitTimeoutAmongHosts divides limit among the servers in the URL, so that a server that drops
// packets does not use up the time of the next one.
func splitTimeoutAmongHosts(conn *pgx.ConnConfig, limit time.Duration) {
	if share := limit / time.Duration(len(DistinctHosts(conn))); conn.ConnectTimeout == 0 || conn.ConnectTimeout > share {
		conn.ConnectTimeout = share
	}
}

// ConfigForSingleHost returns the settings for one server in the URL, whether primary or standby.
func ConfigForSingleHost(settings *pgx.ConnConfig, server string) *pgx.ConnConfig {
	one := settings.Copy()
	one.ValidateConnect = nil

	attempts := append([]*pgconn.FallbackConfig{{Host: one.Host, Port: one.Port, TLSConfig: one.TLSConfig}}, one.Fallbacks...)
	attempts = slices.DeleteFunc(attempts, func(f *pgconn.FallbackConfig) bool { return joinHostPort(f.Host, f.Port) != server })

	one.Host = attempts[0].Host
	one.Port = attempts[0].Port
	one.TLSConfig = attempts[0].TLSConfig
	one.Fallbacks = attempts[1:]
	return one
}

// Visit calls do with a connection to a server, unless that server is own.
func Visit(ctx context.Context, to *pgx.ConnConfig, own Identity, do func(context.Context, *pgx.Conn, Identity) error) error {
	var id Identity
	conn, err := wait.RetryOnTimeout(ctx, HostTimeout, func(ctx context.Context) (*pgx.Conn, error) {
		conn, err := login(ctx, to)
		if err != nil {
			return nil, err
		}

		if id, err = Identify(ctx, conn.PgConn()); err != nil {
			Close(ctx, conn)
			return nil, err
		}
		return conn, nil
	})
	if err != nil {
		return err
	}
	defer Close(ctx, conn)

	if id.is(own) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()

	return do(ctx, conn, id)
}
