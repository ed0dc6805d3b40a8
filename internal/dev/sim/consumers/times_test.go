package consumers

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
)

func TestStoppedReader_StaysProblemAfterRestart(t *testing.T) {
	for _, s := range []setup{{}, {threeNodes: true}} {
		mustPass(t, s, oneSync,
			event{kind: pause, lasts: 7 * minute},
			event{kind: write, at: second, choice: 1},
			event{kind: killLeader, at: 4 * minute, lasts: 10 * second})
	}
}

func TestStoppedReader_GetsNewStartAfterRestart(t *testing.T) {
	mustPass(t, setup{}, oneSync,
		event{kind: pause, lasts: 3 * minute},
		event{kind: write, at: second, choice: 1},
		event{kind: killLeader, at: 3*minute + 25*second, lasts: 2 * second},
		event{kind: pause, at: 5 * minute, lasts: 3 * minute},
		event{kind: write, at: 5*minute + second, choice: 2})
}

// leavesLagAlone reports whether a kind of event neither blocks all readers, nor takes a reader's
// unread messages or offsets away.
func leavesLagAlone(kind eventKind) bool {
	return slices.Contains([]eventKind{
		write, flip, lateCommit, truncate, create, detach, migrate, touch, touchAll, loseWAL,
		resend, rebuild, poison, pause, crash, killLeader, copyConfig,
	}, kind)
}

// noteCause tells the judge of times about an event that has struck.
func (w *world) noteCause(e event) {
	times := &w.judges.times
	name := w.readers[e.reader].name
	own := sim.Cause{Backdates: api.ProblemID(api.PartConsumer, name, "")}

	switch {
	case e.kind == pause, e.kind == crash:
		own.Keeps = "Consumer " + name + " is not running, and is"
		w.repairAfter(e, times.Begin(own))
	case e.kind == poison:
		w.repairAfter(e, times.Begin(own))
	case !leavesLagAlone(e.kind): // only the operator may be able to end its effects
		times.Begin(sim.Cause{Backdates: string(api.PartConsumer)})
	}

	for kind := range w.struck {
		if !leavesLagAlone(kind) {
			times.ExcuseEnds()
		}
	}
}

// repairAfter adds a step at the time of the event's own last one.
func (w *world) repairAfter(e event, c *sim.Cause) { w.after(e.lasts, c.Repair) }

func (w *world) judgeTimes(status *api.Status) {
	if err := w.judges.times.Judge(status); err != nil {
		w.fail(timely, "%v", err)
	}
}

func (w *world) judgeEnds() {
	if err := w.judges.times.JudgeEvents(w.Events()); err != nil {
		w.fail(timely, "%v", err)
	}
}
