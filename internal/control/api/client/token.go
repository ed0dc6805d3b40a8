package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// dialFunc is the DialContext of an http.Transport.
type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// tokenTransport is the transport to nodes without http.tls. It never sends a bearer token. It
// sends the request over a connection whose handshake has proved that token instead, or not at all.
// The map has one pool of connections for each token, and a plain one for "".
type tokenTransport map[string]*redial.Transport

func newTokenTransport(dialer Dialer, tokens ...string) tokenTransport {
	pools := tokenTransport{}
	for _, token := range append(tokens, "") {
		transport := &http.Transport{DialContext: dialer.DialContext, MaxIdleConnsPerHost: maxIdleConns}
		if token != "" {
			transport.DialContext = provingDialer(dialer, token)
		}
		pools[token] = redial.NewTransport(transport)
	}
	return pools
}

func (pools tokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	r = r.Clone(r.Context())
	r.Header.Del("Authorization")
	return pools[token].RoundTrip(r)
}

// CloseIdleConnections is called by the method of http.Client with the same name.
func (pools tokenTransport) CloseIdleConnections() {
	for _, pool := range pools {
		pool.CloseIdleConnections()
	}
}

func provingDialer(dialer Dialer, token string) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		// The first call is slow. On a busy machine, the node would not wait for it.
		key := handshake.KeyOf(token)

		ctx, cancel := context.WithTimeout(ctx, responseTimeout)
		defer cancel()

		raw, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		conn, err := prove(ctx, raw, key)
		if err != nil {
			_ = raw.Close() // it has carried no request
			return nil, err
		}
		return conn, nil
	}
}

func prove(ctx context.Context, raw net.Conn, key handshake.Key) (*handshake.Conn, error) {
	conn, err := handshake.Side{Keys: []handshake.Key{key}, Format: format.Number}.Call(ctx, raw)
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" { // from a server of HTTPS
		return nil, handshake.ErrOtherProtocol
	}
	return conn, err
}

// declinedError means that a node has not even looked at a request, because of the token or the
// format. During a rolling restart, another node may accept it.
type declinedError struct{ error }

func (e declinedError) Unwrap() error { return e.error }

func isDeclined(err error) bool {
	return errors.As(err, new(declinedError)) || errors.Is(err, handshake.ErrOtherProtocol)
}

// wrongTokenError returns the error for a token that the current node does not have.
func (c *Client) wrongTokenError(token string) error {
	key, name := "http.read_token", "read token"
	if token != "" && token == c.writeToken {
		key, name = "http.token", "token"
	}

	return declinedError{&kafkasync.Fault{
		What: fmt.Sprintf("the node at %s rejected the %s (%s)", c.address, name, key),
		Fix:  fmt.Sprintf("set %s in the config file to the node's token, and pass that file with -c FILE", key),
	}}
}

// noTokenError returns the error for a node that has no token at all.
func (c *Client) noTokenError() error {
	return declinedError{&kafkasync.Fault{
		What: fmt.Sprintf("the node at %s was started without http.token, so it accepts no admin commands", c.address),
		Fix:  "set http.token in the node's config file, and restart the node",
	}}
}
