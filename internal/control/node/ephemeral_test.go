package node

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// busySlot is a slot whose walsender holds it until a given time.
type busySlot struct {
	source.Repairable

	releasedAt time.Time
	dropped    bool
}

func (s *busySlot) DropServerObjects(context.Context) ([]string, error) {
	if time.Now().Before(s.releasedAt) {
		return nil, errors.New("the slot is active")
	}

	s.dropped = true
	return nil, nil
}

func TestEphemeralSlot_IsDroppedIfReleasedBeforeTimeout(t *testing.T) {
	for held, want := range map[time.Duration]bool{
		0: true, 3 * time.Second: true, 4500 * time.Millisecond: true, time.Hour: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			server := &busySlot{releasedAt: began.Add(held)}
			slot := ephemeralSlot{source: server, log: slog.New(slog.DiscardHandler), owned: true}

			slot.drop(t.Context())

			if took := time.Since(began); server.dropped != want || took > dropTimeout {
				t.Errorf("held for %v: got dropped %t after %v, want %t within %v",
					held, server.dropped, took, want, dropTimeout)
			}
		})
	}
}
