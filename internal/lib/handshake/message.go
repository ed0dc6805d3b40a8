package handshake

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// MaxKeys is how many keys a caller can offer.
const MaxKeys = 4

// The two messages have fixed sizes and big-endian numbers. Their layout never changes.

// hello is the caller's message.
type hello struct {
	Count  uint8 // of the proofs in use
	Proofs [MaxKeys]proof
	Format uint32
}

// answer is the listener's message. A refusal has only its verdict.
type answer struct {
	Verdict verdict
	Offered uint8 // which of the caller's keys was accepted
	Own     uint8 // where that key stands among the listener's
	Proof   proof
	Format  uint32
}

type verdict uint8

const (
	accepted verdict = 1 + iota
	wrongToken
	noToken
)

var errMalformed = errors.New("the handshake is malformed")

func readHello(from io.Reader) (h hello, err error) {
	if err := binary.Read(from, binary.BigEndian, &h); err != nil {
		return hello{}, fmt.Errorf("reading the caller's proof: %w", err)
	}
	if h.Count == 0 || h.Count > MaxKeys {
		return hello{}, errMalformed
	}
	return h, nil
}

// readAnswer reads the answer to a hello with the given number of proofs.
func readAnswer(from io.Reader, offered int) (a answer, err error) {
	if err := binary.Read(from, binary.BigEndian, &a); err != nil {
		return answer{}, fmt.Errorf("reading the node's proof: %w", err)
	}

	switch {
	case a.Verdict == wrongToken:
		return answer{}, ErrWrongToken
	case a.Verdict == noToken:
		return answer{}, ErrNoToken
	case a.Verdict != accepted || int(a.Offered) >= offered:
		return answer{}, errMalformed
	}
	return a, nil
}

func send[M hello | answer](to io.Writer, message M) error {
	if err := binary.Write(to, binary.BigEndian, message); err != nil {
		return fmt.Errorf("sending the handshake: %w", err)
	}
	return nil
}
