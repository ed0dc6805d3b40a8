package sim

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/source"
)

// Host is a node or a store process, as the database, Kafka and the targets see it. Goroutines
// can be neither killed nor frozen, so their calls to those servers fail or hang instead.
type Host struct {
	Killed atomic.Bool
	epoch  atomic.Uint64                 // of the last pipeline run that has opened the slot from here
	thawed atomic.Pointer[chan struct{}] // nil unless the host is frozen
}

var errKilled = errors.New("the process was killed")

// alive precedes a call to a server. It blocks during a freeze, which no context interrupts.
func (h *Host) alive() error {
	if thawed := h.thawed.Load(); thawed != nil {
		<-*thawed
	}
	if h.Killed.Load() {
		return errKilled
	}
	return nil
}

// Freeze blocks the host's calls to servers until thaw is called.
func (h *Host) Freeze() (thaw func()) {
	thawed := make(chan struct{})
	h.thawed.Store(&thawed)

	return func() {
		h.thawed.Store(nil)
		close(thawed)
	}
}

// HostedSource is the database of one node.
type HostedSource struct {
	*Database

	Host *Host
}

func (s HostedSource) Open(
	ctx context.Context, from source.Position, memory source.PipelineState,
) (source.Stream, error) {
	if err := s.Host.alive(); err != nil {
		return nil, err
	}

	opened, err := s.Database.Open(ctx, from, memory)
	if err != nil {
		return nil, err
	}
	s.Host.epoch.Store(memory.LeaseEpoch())
	return hostedStream{opened.(*watchedStream), s.Host}, nil
}

type hostedStream struct {
	*watchedStream

	host *Host
}

func (s hostedStream) Next(ctx context.Context, b *source.Batch) error {
	if err := s.host.alive(); err != nil {
		b.Reset()
		return err
	}
	return s.watchedStream.Next(ctx, b)
}

func (s hostedStream) Confirm(ctx context.Context, p source.Position) error {
	if err := s.host.alive(); err != nil {
		return err
	}
	return s.watchedStream.Confirm(ctx, p)
}
