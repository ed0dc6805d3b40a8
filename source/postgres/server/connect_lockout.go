package server

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/lockout"
)

// spaceOutRefusals calls open, unless the server has recently refused the same password. Postgres
// counts no failures itself, but LDAP, PAM, credcheck and fail2ban do.
func spaceOutRefusals[C any](ctx context.Context, cfg *pgconn.Config, open func() (C, error)) (c C, _ error) {
	hosts := []string{joinHostPort(cfg.Host, cfg.Port)}
	for _, f := range cfg.Fallbacks {
		hosts = append(hosts, joinHostPort(f.Host, f.Port))
	}

	attempt := lockout.Login{
		Server:    strings.Join(hosts, ",") + "/" + cfg.Database,
		Identity:  func() string { return cfg.User + "\x00" + currentPassword(ctx, cfg) },
		IsRefusal: isPasswordRefused,
		MaxPause:  lockout.MaxPause,
	}

	err := attempt.Try(ctx, func(context.Context) (err error) {
		c, err = retryOnConnReset(cfg, open)
		return err
	})
	return c, err
}

// currentPassword returns the password that the hook of bareConnConfig would set. It is "" with
// IAM, whose tokens all differ.
func currentPassword(ctx context.Context, cfg *pgconn.Config) string {
	own := cfg.Copy()
	if own.Password != "" && own.AfterNetConnect != nil {
		_, _ = own.AfterNetConnect(ctx, own, nil) // it neither fails nor uses the connection
	}
	return own.Password
}

// isPasswordRefused recognizes the refusals of LDAP, PAM and RADIUS by their text, because they
// have the SQLSTATE of a missing line in pg_hba.conf.
func isPasswordRefused(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (pg.Code == "28P01" || pg.Code == "28000" && strings.Contains(pg.Message, "authentication failed"))
}
