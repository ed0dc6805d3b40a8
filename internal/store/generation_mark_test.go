package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// markedTarget is a target with a data loss counter, which two processes write.
type markedTarget struct {
	*fixture
	target.DataLossDetector

	monitor   *monitor
	mark      int64
	processes record.Reports
}

func newMarkedTarget(t *testing.T) *markedTarget {
	m := &markedTarget{fixture: newFixture(t, 0), processes: record.Reports{{Process: "a"}, {Process: "b"}}}
	m.Record.Live.Stage = record.Sent
	m.generation.target.Marker = m
	m.monitor = &monitor{gen: m.generation}
	return m
}

func (m *markedTarget) CheckAndRaiseDataLossCounter(_ context.Context, _ string, least, next int64) error {
	if m.mark < least {
		return target.ErrDataLost
	}
	m.mark = max(m.mark, next)
	return nil
}

func (m *markedTarget) check() error {
	return m.run(m.t.Context(), func(ctx context.Context, answer *record.Answer, known *record.Generation) error {
		answer.Writes = m.processes.Writes()
		return m.monitor.checkAndRaiseMark(ctx, answer, known)
	})
}

// runFor checks the target periodically, and returns the number of increments.
func (m *markedTarget) runFor(d time.Duration) int64 {
	before := m.mark
	for range d / checkInterval {
		wait.For(m.t.Context(), checkInterval)
		if err := m.check(); err != nil {
			m.t.Fatal(err)
		}
	}
	return m.mark - before
}

func TestMark_IsRaisedOnceAfterLastWrite(t *testing.T) {
	for name, write := range map[string]func(*markedTarget){
		"a write of another process": func(m *markedTarget) { m.processes[1].Written++ },
		"a truncate": func(m *markedTarget) {
			m.processes[1].Generations = map[string]record.Progress{m.generation.name: {Done: map[int32]int64{0: 1}}}
		},
		"a sweep":                        func(m *markedTarget) { m.Record.Live.Swept++ },
		"a crash before the report":      func(m *markedTarget) { m.processes[1].Process = "c" },
		"a restart of the one in charge": func(m *markedTarget) { m.monitor = &monitor{gen: m.generation} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMarkedTarget(t)
				m.runFor(markInterval)
				if got := m.runFor(10 * markInterval); got != 0 {
					t.Errorf("while idle: got %d increments, want none", got)
				}

				backup := m.mark
				write(m)
				if soon, later := m.runFor(checkInterval), m.runFor(10*markInterval); soon != 1 || later != 0 {
					t.Errorf("got %d increments at once and %d later, want 1 and 0", soon, later)
				}

				m.mark = backup
				if err := m.check(); err == nil {
					t.Error("got no error after a restore, want ErrDataLost")
				}
			})
		})
	}
}

func TestMark_IsRaisedOnceAMinuteUnderWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMarkedTarget(t)
		m.runFor(markInterval)

		var got int64
		for range 10 * markInterval / checkInterval {
			m.processes[0].Written++
			got += m.runFor(checkInterval)
		}
		if got != 10 {
			t.Errorf("got %d increments in ten minutes, want 10", got)
		}
	})
}

func TestMark_OfTableIsRaisedUntilTombstonesAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMarkedTarget(t)
		m.generation.target.Watcher = struct{ target.Watcher }{}

		if soon, later := m.runFor(tombstoneCleanupTime), m.runFor(time.Hour); soon != 120 || later != 0 {
			t.Errorf("got %d increments and then %d, want 120 and 0", soon, later)
		}
	})
}
