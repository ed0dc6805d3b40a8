package handshake

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/simnet"
)

var red, green, blue = Key{1}, Key{2}, Key{3}

// connect returns the two ends of a simulated connection.
func connect(t *testing.T) (caller, listener net.Conn) {
	t.Helper()
	var network simnet.Network
	ln, err := network.Listen(t.Context(), "node:1")
	if err != nil {
		t.Fatal(err)
	}

	accepted := make(chan net.Conn)
	go func() {
		conn, _ := ln.Accept()
		accepted <- conn
	}()
	if caller, err = network.Dialer("")(t.Context(), "node:1"); err != nil {
		t.Fatal(err)
	}

	listener = <-accepted
	t.Cleanup(func() {
		caller.Close()
		listener.Close()
	})
	return caller, listener
}

func throwaway(t *testing.T) *tls.Config {
	t.Helper()
	cfg, err := Throwaway()
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

type outcome struct {
	conn *Conn
	err  error
}

// accept runs the listener's part in the background.
func accept(t *testing.T, raw net.Conn, keys ...Key) <-chan outcome {
	t.Helper()
	side := Side{Keys: keys, Format: 13, TLS: throwaway(t)}
	done := make(chan outcome, 1)
	go func() {
		conn, err := side.Accept(t.Context(), raw)
		done <- outcome{conn, err}
	}()
	return done
}

func TestHandshake_NeedsOneCommonKey(t *testing.T) {
	for name, tt := range map[string]struct {
		caller, listener []Key
		key              Key
		same             bool
		err              error
	}{
		"the same token":          {caller: []Key{red, blue}, listener: []Key{red}, key: red, same: true},
		"no token on either side": {caller: []Key{{}}, listener: []Key{{}}, same: true},
		"the caller's earlier":    {caller: []Key{green, red}, listener: []Key{red}, key: red},
		"the listener's earlier":  {caller: []Key{red}, listener: []Key{green, red}, key: red},
		"each other's earlier":    {caller: []Key{red, green}, listener: []Key{green, red}, key: red},
		"another token":           {caller: []Key{red, blue}, listener: []Key{green}, err: ErrWrongToken},
		"a caller without":        {caller: []Key{{}}, listener: []Key{green}, err: ErrWrongToken},
		"a listener without keys": {caller: []Key{red}, err: ErrNoToken},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := connect(t)
				accepted := accept(t, far, tt.listener...)
				called, err := Side{Keys: tt.caller, Format: 12}.Call(t.Context(), near)

				for peerFormat, got := range map[int]outcome{13: {called, err}, 12: <-accepted} {
					if !errors.Is(got.err, tt.err) {
						t.Fatalf("got %v, want %v", got.err, tt.err)
					}
					if c := got.conn; c != nil && (c.Key != tt.key || c.SameToken != tt.same || c.PeerFormat != peerFormat) {
						t.Errorf("got %v, %t, %d, want %v, %t, %d", c.Key, c.SameToken, c.PeerFormat, tt.key, tt.same, peerFormat)
					}
				}
			})
		})
	}
}

// impostor opens a TLS session as a listener that has no key.
func impostor(t *testing.T, raw net.Conn) *tls.Conn {
	t.Helper()
	return tls.Server(raw, withProtocol(throwaway(t)))
}

func TestHandshake_FailsThroughRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, relayIn := connect(t)
		relayOut, far := connect(t)
		in := impostor(t, relayIn)
		out := tls.Client(relayOut, withProtocol(&tls.Config{InsecureSkipVerify: true}))
		go func() { _, _ = io.Copy(out, in) }()
		go func() { _, _ = io.Copy(in, out) }()

		accepted := accept(t, far, red)
		_, err := Side{Keys: []Key{red}}.Call(t.Context(), near)
		if got := <-accepted; !errors.Is(err, ErrWrongToken) || !errors.Is(got.err, ErrWrongToken) {
			t.Errorf("got %v and %v, want both sides to refuse", err, got.err)
		}
	})
}

func TestCall_RefusesItsOwnProofSentBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := connect(t)
		conn := impostor(t, far)
		go func() {
			if h, err := readHello(conn); err == nil {
				_ = send(conn, answer{Verdict: accepted, Proof: h.Proofs[0]})
			}
		}()

		if _, err := (Side{Keys: []Key{red}}).Call(t.Context(), near); !errors.Is(err, ErrWrongToken) {
			t.Errorf("got %v, want %v", err, ErrWrongToken)
		}
	})
}

func TestAccept_TellsStrangerNothingButTheRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := connect(t)
		accepted := accept(t, far, red)
		conn := tls.Client(near, withProtocol(&tls.Config{InsecureSkipVerify: true}))
		if err := send(conn, hello{Count: MaxKeys}); err != nil {
			t.Fatal(err)
		}

		var want bytes.Buffer
		_ = send(&want, answer{Verdict: wrongToken})
		got := make([]byte, want.Len())
		if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Errorf("got %x, %v, want %x", got, err, want.Bytes())
		}
		<-accepted
	})
}

func TestCall_EndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _ := connect(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		if _, err := (Side{Keys: []Key{red}}).Call(ctx, near); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v from a silent listener, want a timeout", err)
		}
	})
}

// Programs of all formats must be able to tell each other their format, and data_dir holds keys.
func TestHandshake_NeverChanges(t *testing.T) {
	key := KeyOf("a token")
	p := key.prove(callerRole, []byte("session"))

	var messages bytes.Buffer
	_ = send(&messages, hello{Count: 1, Proofs: [MaxKeys]proof{{0xaa}}, Format: 12})
	_ = send(&messages, answer{Verdict: accepted, Offered: 2, Own: 3, Proof: proof{0xbb}, Format: 13})
	zeros := func(n int) string { return hex.EncodeToString(make([]byte, n)) }

	for _, tt := range []struct {
		got  []byte
		want string
	}{
		{key[:], "8a28282c321476132f59d59b1bb4168d49f3700fb122a065b5311d2783ed12c3"},
		{p[:], "2acd9a96767a5d09b6743ec41a3578c15ac8aa01ef8d6f8ca24aeebd1edefdda"},
		{messages.Bytes(), "01" + "aa" + zeros(127) + "0000000c" + "010203" + "bb" + zeros(31) + "0000000d"},
	} {
		if got := hex.EncodeToString(tt.got); got != tt.want {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}

func FuzzMessages(f *testing.F) {
	var h, a bytes.Buffer
	_ = send(&h, hello{Count: 2, Format: 12})
	_ = send(&a, answer{Verdict: accepted, Offered: 1, Format: 12})
	f.Add(h.Bytes())
	f.Add(a.Bytes())
	f.Add(bytes.Repeat([]byte{0xff}, h.Len()))
	f.Add(bytes.Repeat([]byte{1, 2}, h.Len()))

	f.Fuzz(func(t *testing.T, data []byte) {
		var again bytes.Buffer
		if h, err := readHello(bytes.NewReader(data)); err == nil {
			_ = send(&again, h)
			if !bytes.HasPrefix(data, again.Bytes()) || len(h.Proofs[:h.Count]) == 0 {
				t.Errorf("got %+v from %x, want the same bytes, with a proof", h, data)
			}
		}

		again.Reset()
		if a, err := readAnswer(bytes.NewReader(data), 2); err == nil {
			_ = send(&again, a)
			if !bytes.HasPrefix(data, again.Bytes()) || a.Verdict != accepted || a.Offered >= 2 {
				t.Errorf("got %+v from %x, want the same bytes, accepting an offered key", a, data)
			}
		}
	})
}
