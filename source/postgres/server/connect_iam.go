package server

import (
	"context"
	"net"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/source/faults"
)

// useIAMAuth makes every connection with these settings, or a copy of them, authenticate with a
// fresh RDS IAM token.
func useIAMAuth(conn *pgx.ConnConfig, region string) error {
	// Require a single host, because a token is valid for one host and pgx does not tell the hook
	// which host it reached. Require TLS, because the token is sent as a cleartext password.
	if conn.TLSConfig == nil || len(conn.Fallbacks) > 0 {
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: "IAM authentication needs TLS and a single host",
			Fix: "use the RDS endpoint as the only host in source.postgres.url, and add sslmode=verify-full",
		}
	}

	signer := awsiam.New(region)
	address := joinHostPort(conn.Host, conn.Port)

	conn.Password = "" // discard any password from PGPASSWORD or a password file
	conn.AfterNetConnect = func(ctx context.Context, own *pgconn.Config, c net.Conn) (_ net.Conn, err error) {
		// Setting the password here is safe, because each connection has its own copy of the
		// settings.
		own.Password, err = signer.DatabaseToken(ctx, address, own.User)
		// Return the network connection even with an error, because pgx then calls Close on it.
		return c, err
	}
	return nil
}

// iamFault returns the Fault for a rejected IAM token, or nil for any other authentication error.
// RDS checks tokens through PAM.
func iamFault(pg *pgconn.PgError, cfg *pgconn.Config) *kafkasync.Fault {
	if isToken := strings.Contains(cfg.Password, "X-Amz-Signature="); !isToken || pg.Code != "28P01" && !strings.Contains(pg.Message, "PAM") {
		return nil
	}
	return faults.SQLFix("GRANT rds_iam TO "+QuoteName(cfg.User)+";", " -- also enable IAM authentication on the instance, set rds.iam_auth_for_replication = 1, "+
		"allow rds-db:connect in the IAM policy, and check aws_iam_region").
		ToRetryableFault("the server rejects the IAM token of role " + cfg.User)
}
