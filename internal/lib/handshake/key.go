package handshake

import (
	"crypto/hmac"
	"crypto/sha256"
	"sync"

	"golang.org/x/crypto/argon2"
)

// Key is what a program knows of a token. Whoever has the key can pass for a holder of the token.
type Key [sha256.Size]byte

// These never change: programs of all formats must be able to tell each other their format.
const (
	salt = "kafkasync handshake"
	// With these, Argon2id takes about 50 ms. That is the price of each guess for someone who has
	// occupied a node's address, and has recorded a caller's proof.
	passes    = 5
	memoryKiB = 7 << 10
)

var derived sync.Map //nolint:gochecknoglobals // the results of a slow, pure function, by token

// KeyOf returns the key of a token, and the zero Key for "". A process derives each key once, so
// the token must come from its own configuration, never from a caller.
func KeyOf(token string) Key {
	if token == "" {
		return Key{}
	}
	if key, ok := derived.Load(token); ok {
		return key.(Key)
	}

	key := Key(argon2.IDKey([]byte(token), []byte(salt), passes, memoryKiB, 1, uint32(len(Key{}))))
	derived.Store(token, key)
	return key
}

// proof shows that one side of one TLS session has a key.
type proof [sha256.Size]byte

// The role is part of a proof, so that a listener cannot send the caller's own proof back.
const (
	callerRole   = "caller"
	listenerRole = "listener"
)

func (k Key) prove(role string, session []byte) proof {
	mac := hmac.New(sha256.New, k[:])
	mac.Write([]byte(role))
	mac.Write(session)
	return proof(mac.Sum(nil))
}

func (k Key) verify(p proof, role string, session []byte) bool {
	want := k.prove(role, session)
	return hmac.Equal(p[:], want[:])
}
