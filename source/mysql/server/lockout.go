package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/lockout"
)

// retriesRarely ends the fix of a failure that counts toward max_connect_errors.
const retriesRarely = "; then restart kafkasync, which retries ever more rarely, so that the server does not block this machine"

// spaceOutRefusals calls login, unless the server has recently refused the same attempt.
//
// After max_connect_errors (100) unfinished handshakes in a row, the server blocks the address for
// all users. Time does not reset that count, so those pauses have no limit.
func (d *Dialer) spaceOutRefusals(ctx context.Context, host string, login func() error) error {
	settings := func() string { return d.tls.Reload().fingerprint() }
	password := func() string {
		if d.address.iam != nil {
			return d.address.user // each token differs
		}
		return d.address.user + "\x00" + d.address.currentPassword()
	}

	ofTLS := lockout.Login{ // of all users
		Server:    "TLS of " + host,
		Identity:  settings,
		IsRefusal: func(err error) bool { return d.tlsFault(err) != nil },
	}
	ofPlugin := lockout.Login{
		Server:    "authentication plugin of " + host,
		Identity:  func() string { return d.address.user + "\x00" + settings() },
		IsRefusal: isPluginRefused,
	}
	ofPassword := lockout.Login{Server: host, Identity: password, IsRefusal: isAccessDenied, MaxPause: lockout.MaxPause}

	return ofTLS.Try(ctx, func(ctx context.Context) error {
		return ofPlugin.Try(ctx, func(ctx context.Context) error {
			return ofPassword.Try(ctx, func(context.Context) error { return login() })
		})
	})
}

// isPluginRefused reports whether we have aborted a login because of its authentication plugin.
func isPluginRefused(err error) bool {
	return errors.Is(err, errClearText) || unknownMethod.MatchString(err.Error())
}

func isAccessDenied(err error) bool {
	refusal, ok := errors.AsType[*mysql.MyError](err)
	return ok && (refusal.Code == mysql.ER_ACCESS_DENIED_ERROR || refusal.Code == erAccessDeniedNoPassword)
}

// fingerprint returns a text that changes when a certificate file is renewed.
func (s tlsSettings) fingerprint() string {
	text := fmt.Appendf(nil, "%s %x", s.mode, s.rootsDigest)
	for _, pair := range s.clientCerts {
		text = append(text, pair.Certificate[0]...)
	}
	return string(text)
}
