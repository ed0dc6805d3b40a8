package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// ErrInjected is the error of an operation that a scenario makes fail.
var ErrInjected = errors.New("an injected failure")

// UsualRoundTrip to a server keeps some work in flight at any moment.
const UsualRoundTrip = 100 * time.Millisecond

// UsualLatency is the LinkFault of a healthy but distant server.
func UsualLatency() (time.Duration, error) { return UsualRoundTrip, nil }

// Link is the path from one host to a server. The zero value is a perfect one.
type Link struct {
	mu    sync.Mutex
	fault LinkFault
}

// LinkFault returns how long a round trip takes, and its error.
type LinkFault func() (time.Duration, error)

var errNoAnswer = &kafkasync.Fault{Class: kafkasync.Wait, What: "the server does not respond", Unreachable: true}

// Silent is the LinkFault of a server that never answers.
func Silent() (time.Duration, error) { return 15 * time.Second, errNoAnswer }

// Refused is the LinkFault of a server that does not run.
func Refused() (time.Duration, error) { return 0, errors.New("connection refused") }

// Slow is the LinkFault of a server that answers, but only after seconds.
func Slow() (time.Duration, error) { return 4 * time.Second, nil }

// Lossy loses 20% of the packets of five round trips. TCP resends each with a doubling timeout.
func Lossy(seed uint64) LinkFault {
	random := rand.New(rand.NewPCG(seed, 0))
	return func() (took time.Duration, _ error) {
		for range 5 {
			for timeout := 200 * time.Millisecond; random.Float64() > 0.8*0.8; timeout *= 2 {
				took += timeout
			}
		}
		return min(took, 15*time.Second), nil
	}
}

// Set replaces the link's fault. nil makes the link perfect.
func (l *Link) Set(fault LinkFault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = fault
}

// RoundTrip takes as long as the link's fault says, and returns its error.
func (l *Link) RoundTrip(ctx context.Context) (err error) {
	var took time.Duration
	l.mu.Lock()
	if l.fault != nil {
		took, err = l.fault()
	}
	l.mu.Unlock()

	if took > 0 && !wait.For(ctx, took) {
		return fmt.Errorf("%w: %w", errNoAnswer, context.Cause(ctx))
	}
	return err
}

type linkedLoader struct {
	*Database

	link *Link
}

func (l linkedLoader) NewDocumentReader(q source.Query) source.Documents {
	return linkedDocuments{l.Database.NewDocumentReader(q), l.link}
}

type linkedDocuments struct {
	source.Documents

	link *Link
}

func (d linkedDocuments) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if err := d.link.RoundTrip(ctx); err != nil {
		return err
	}
	return d.Documents.Load(ctx, keys, each)
}

func (d linkedDocuments) Keys(ctx context.Context, after string, limit int) ([]string, string, error) {
	if err := d.link.RoundTrip(ctx); err != nil {
		return nil, "", err
	}
	return d.Documents.Keys(ctx, after, limit)
}

type linkedWriter struct {
	target.Writer

	link *Link
}

func (w linkedWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	if err := w.link.RoundTrip(ctx); err != nil {
		return nil, err
	}
	return w.Writer.Write(ctx, generation, docs)
}

func (w linkedWriter) TryWrite(ctx context.Context, doc target.Document) error {
	if err := w.link.RoundTrip(ctx); err != nil {
		return err
	}
	return w.Writer.TryWrite(ctx, doc)
}
