// Package handshake lets two of our programs prove to each other that they have the same token,
// without sending it, and encrypts their connection.
//
//  1. They open a TLS 1.3 session. Unless they have certificates of their own, the listener
//     presents a throwaway one, which the caller does not verify.
//  2. The caller sends, for each of its keys, an HMAC of its role and of keying material that is
//     exported from the session. Its format number follows.
//  3. If the listener has one of those keys, it sends its own HMAC, and its format number.
//
// Someone who relays between the two has two sessions, so the proofs of one are useless in the
// other. The caller proves first, and the certificate has nothing to do with the token, so a port
// scan yields nothing against which tokens could be guessed offline.
package handshake

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// protocol is the handshake's name in TLS, for ALPN and for the exported keying material.
const protocol = "kafkasync"

// Penalty is how long the answer to a wrong token is held back. Each connection waits by itself,
// so wrong tokens never delay the right one.
const Penalty = 250 * time.Millisecond

var (
	// ErrWrongToken means that the two sides have no key in common.
	ErrWrongToken = errors.New("the tokens differ")
	// ErrNoToken means that the listener has no key at all.
	ErrNoToken = errors.New("the listener has no token")
	// ErrOtherProtocol means that the other side does not speak this handshake.
	ErrOtherProtocol = errors.New("the remote end does not offer the handshake")
)

// Side is one end of a handshake.
type Side struct {
	// Keys has the current key first. A caller has from one to MaxKeys.
	Keys   []Key
	Format int
	// TLS has the certificates. A caller may have none; a listener without its own uses Throwaway.
	TLS *tls.Config
}

// Conn is an encrypted connection to a program that has proved a key.
type Conn struct {
	*tls.Conn

	Key        Key
	SameToken  bool // Key is the current key of both sides
	PeerFormat int
}

// Close does not send the closing alert of TLS, which would wait for a peer that has stopped
// reading. The protocols above frame their messages themselves.
func (c *Conn) Close() error { return c.NetConn().Close() }

// Call does the caller's part. After an error, raw is of no use, but is still open.
func (s Side) Call(ctx context.Context, raw net.Conn) (*Conn, error) {
	cfg := s.TLS
	if cfg == nil {
		cfg = &tls.Config{InsecureSkipVerify: true, CurvePreferences: curves()} // the listener's proof identifies it
	}
	conn := tls.Client(raw, withProtocol(cfg))

	return untilDone(ctx, raw, func() (*Conn, error) {
		session, err := openSession(ctx, conn)
		if err != nil {
			return nil, err
		}

		h := hello{Format: uint32(s.Format)}
		for i, key := range s.Keys[:min(len(s.Keys), MaxKeys)] {
			h.Proofs[i] = key.prove(callerRole, session)
			h.Count++
		}
		if err := send(conn, h); err != nil {
			return nil, err
		}

		a, err := readAnswer(conn, int(h.Count))
		if err != nil {
			return nil, err
		}
		key := s.Keys[a.Offered]
		if !key.verify(a.Proof, listenerRole, session) {
			return nil, ErrWrongToken
		}
		return &Conn{Conn: conn, Key: key, SameToken: a.Offered == 0 && a.Own == 0, PeerFormat: int(a.Format)}, nil
	})
}

// Accept does the listener's part. If the caller speaks another protocol, in clear or over TLS, the
// error is an OtherProtocolError. After any error, raw is still open.
func (s Side) Accept(ctx context.Context, raw net.Conn) (*Conn, error) {
	return untilDone(ctx, raw, func() (*Conn, error) {
		whole, isTLS, err := peek(raw)
		if err != nil {
			return nil, err
		}
		if !isTLS {
			return nil, &OtherProtocolError{Conn: whole}
		}

		conn := tls.Server(whole, withProtocol(s.TLS))
		session, err := openSession(ctx, conn)
		if errors.Is(err, ErrOtherProtocol) {
			return nil, &OtherProtocolError{Conn: conn}
		}
		if err != nil {
			return nil, err
		}
		return s.answerHello(ctx, conn, session)
	})
}

func (s Side) answerHello(ctx context.Context, conn *tls.Conn, session []byte) (*Conn, error) {
	h, err := readHello(conn)
	if err != nil {
		return nil, err
	}
	if len(s.Keys) == 0 {
		return nil, errors.Join(ErrNoToken, send(conn, answer{Verdict: noToken}))
	}

	for offered, p := range h.Proofs[:h.Count] {
		own := slices.IndexFunc(s.Keys, func(key Key) bool { return key.verify(p, callerRole, session) })
		if own < 0 {
			continue
		}

		key := s.Keys[own]
		a := answer{
			Verdict: accepted, Offered: uint8(offered), Own: uint8(own),
			Proof: key.prove(listenerRole, session), Format: uint32(s.Format),
		}
		if err := send(conn, a); err != nil {
			return nil, err
		}
		return &Conn{Conn: conn, Key: key, SameToken: offered == 0 && own == 0, PeerFormat: int(h.Format)}, nil
	}

	wait.For(ctx, Penalty)
	_ = send(conn, answer{Verdict: wrongToken}) // a caller that has left is refused all the same
	return nil, ErrWrongToken
}

func withProtocol(cfg *tls.Config) *tls.Config {
	cfg = cfg.Clone()
	cfg.MinVersion = tls.VersionTLS13
	cfg.NextProtos = []string{protocol}
	cfg.SessionTicketsDisabled = true
	return cfg
}

// openSession does the handshake of TLS, and returns bytes that only its two ends know.
func openSession(ctx context.Context, conn *tls.Conn) ([]byte, error) {
	// untilDone watches ctx. TLS would close the connection, which belongs to the caller.
	if err := conn.HandshakeContext(context.WithoutCancel(ctx)); err != nil {
		if errors.As(err, new(tls.RecordHeaderError)) {
			return nil, ErrOtherProtocol
		}
		return nil, err
	}

	state := conn.ConnectionState()
	if state.NegotiatedProtocol != protocol {
		return nil, ErrOtherProtocol
	}
	session, err := state.ExportKeyingMaterial("EXPORTER-"+protocol, nil, len(proof{}))
	if err != nil {
		return nil, fmt.Errorf("exporting keying material: %w", err)
	}
	return session, nil
}

// untilDone runs a handshake, and interrupts its reads and writes once ctx ends.
func untilDone(ctx context.Context, raw net.Conn, run func() (*Conn, error)) (*Conn, error) {
	unhook := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	conn, err := run()
	if !unhook() {
		return nil, context.Cause(ctx)
	}
	return conn, err
}
