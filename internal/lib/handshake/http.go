package handshake

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/format"
)

// AcceptOn makes a plain HTTP server accept the handshake as well, with any of the tokens that is
// not "". The handlers see a proved token as the request's bearer token. refused gets the address
// of each caller with another token.
//
// The server must have its Handler, and must serve the returned listener. Callers of any format
// pass, because the HTTP API is the same for all.
func AcceptOn(ctx context.Context, srv *http.Server, ln net.Listener, tokens []string, refused func(address string)) (net.Listener, error) {
	side := Side{Format: format.Number}
	tokens = slices.DeleteFunc(slices.Clone(tokens), func(token string) bool { return token == "" })
	for _, token := range tokens {
		side.Keys = append(side.Keys, KeyOf(token))
	}

	var err error
	if side.TLS, err = Throwaway(); err != nil {
		return nil, err
	}
	side.TLS.GetConfigForClient = refuseHTTPS

	srv.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
	next := srv.Handler
	srv.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if proved, ok := r.Context().Value(connKey{}).(*httpConn).opened.(*Conn); ok {
			r = r.Clone(r.Context())
			r.Header.Set("Authorization", "Bearer "+tokens[slices.Index(side.Keys, proved.Key)])
		}
		next.ServeHTTP(w, r)
	})

	ctx = context.WithoutCancel(ctx) // the server's timeouts and its shutdown end a handshake
	return httpListener{ln, func(raw net.Conn) (net.Conn, error) { return side.acceptOrPass(ctx, raw, refused) }}, nil
}

// acceptOrPass is like Accept, but returns the connection of a caller that speaks plain HTTP.
func (s Side) acceptOrPass(ctx context.Context, raw net.Conn, refused func(address string)) (net.Conn, error) {
	conn, err := s.Accept(ctx, raw)
	if other, ok := errors.AsType[*OtherProtocolError](err); ok {
		return other.Conn, nil
	}
	if errors.Is(err, ErrWrongToken) {
		refused(raw.RemoteAddr().String())
	}
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// refuseHTTPS answers an HTTPS client as any plain server does. The client then reports the wrong
// scheme, and nobody is invited to trust the throwaway certificate with a token.
func refuseHTTPS(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if slices.Contains(hello.SupportedProtos, protocol) {
		return nil, nil
	}
	_, err := io.WriteString(hello.Conn, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
	return nil, errors.Join(errors.New("this port does not serve HTTPS"), err)
}

type connKey struct{}

type httpListener struct {
	net.Listener

	open func(raw net.Conn) (net.Conn, error)
}

func (l httpListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: raw, open: l.open}, nil
}

// httpConn does the handshake in its first Read, so that a slow caller holds up no other. net/http
// starts no other Read or Write before that one has returned.
type httpConn struct {
	net.Conn

	open   func(raw net.Conn) (net.Conn, error)
	opened net.Conn
	err    error // of open
}

func (c *httpConn) Read(b []byte) (int, error) {
	if c.opened == nil && c.err == nil {
		c.opened, c.err = c.open(c.Conn)
	}
	if c.err != nil {
		return 0, io.EOF // net/http would answer any other error, in clear
	}
	return c.opened.Read(b)
}

func (c *httpConn) Write(b []byte) (int, error) {
	if c.opened == nil {
		return 0, net.ErrClosed
	}
	return c.opened.Write(b)
}

// CloseWrite lets net/http deliver its refusal of a request that it has not read to the end.
func (c *httpConn) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return nil
}
