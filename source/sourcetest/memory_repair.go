package sourcetest

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

var _ source.Repairable = (*Memory)(nil)

// CanonicalPosition implements source.Repairable. It removes leading zeros.
func (m *Memory) CanonicalPosition(text string) source.Position {
	number, err := parseMemoryPosition(source.Position(text))
	if err != nil {
		return source.Position(text)
	}
	return formatMemoryPosition(number)
}

// ValidateSeek implements source.Repairable.
func (m *Memory) ValidateSeek(_ context.Context, from, to source.Position) (skips bool, err error) {
	number, err := parseMemoryPosition(to)
	if err != nil {
		return false, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.slotExists || number < m.confirmed || number > len(m.log) {
		return false, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("position %d is not in the log, which holds %d to %d", number, m.confirmed, len(m.log)),
		}
	}

	if from == "" {
		return true, nil
	}
	was, err := parseMemoryPosition(from)
	return was < number, err
}

// DropSlot implements source.Repairable: it drops the slot.
func (m *Memory) DropSlot(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stream != nil {
		return &kafkasync.Fault{Class: kafkasync.Wait, What: "the slot is in use"}
	}
	m.slotExists = false
	return nil
}

// DropServerObjects implements source.Repairable. There is nothing to remove but the slot.
func (m *Memory) DropServerObjects(ctx context.Context) (left []string, err error) {
	return nil, m.DropSlot(ctx)
}

// RecoverFromLogLoss implements source.Repairable: it moves the slot to the end of the log.
func (m *Memory) RecoverFromLogLoss(
	context.Context, source.Position, source.Position, source.PipelineState,
) (source.Position, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.slotExists = true
	m.confirmed = len(m.log)
	return formatMemoryPosition(m.confirmed), nil
}
