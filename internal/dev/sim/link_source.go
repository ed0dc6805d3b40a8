package sim

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// DatabasePath is the path from a node to the database. Changes and probes need large packets.
type DatabasePath struct{ Small, Large Link }

// Set gives packets of all sizes the same fault.
func (p *DatabasePath) Set(fault LinkFault) {
	p.Small.Set(fault)
	p.Large.Set(fault)
}

type linkedSource struct {
	*Database

	path *DatabasePath
}

func (l linkedSource) CheckReachable(ctx context.Context) error {
	defer wait.For(ctx, 50*time.Millisecond) // a login takes longer than a poll
	return l.path.Large.RoundTrip(ctx)
}

func (l linkedSource) Open(
	ctx context.Context, from source.Position, memory source.PipelineState,
) (source.Stream, error) {
	if err := l.path.Small.RoundTrip(ctx); err != nil {
		return nil, err
	}
	opened, err := l.Database.Open(ctx, from, memory)
	if err != nil {
		return nil, err
	}

	s := &linkedStream{watchedStream: opened.(*watchedStream), path: l.path}
	s.heard.Store(new(time.Now()))
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))

	go func() { // the monitor
		for wait.For(ctx, time.Second) {
			if l.path.Small.RoundTrip(ctx) == nil {
				s.heard.Store(new(time.Now()))
			}
		}
	}()
	return s, nil
}

type linkedStream struct {
	*watchedStream

	path    *DatabasePath
	heard   atomic.Pointer[time.Time]
	blocked atomic.Bool
	stop    context.CancelFunc
}

func (s *linkedStream) Silence() time.Duration { return time.Since(*s.heard.Load()) }

func (s *linkedStream) Behind() (int64, time.Time) {
	if s.blocked.Load() {
		return 1, time.Time{}
	}
	return s.watchedStream.Behind()
}

func (s *linkedStream) Next(ctx context.Context, b *source.Batch) error {
	err := s.watchedStream.Next(ctx, b)
	if err != nil || len(b.Changes) == 0 {
		return err
	}

	s.blocked.Store(true)
	if err := s.path.Large.RoundTrip(ctx); err != nil {
		b.Reset()
		return errors.New("the server has sent nothing")
	}
	s.blocked.Store(false)
	s.heard.Store(new(time.Now()))
	return nil
}

func (s *linkedStream) Close() error {
	s.stop()
	return s.watchedStream.Close()
}
