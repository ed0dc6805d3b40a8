package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/events"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// TimeSlack is the age that a measurement may have when the leader uses it.
const TimeSlack = 11 * time.Second

// Cause is something that a scenario does to the cluster.
type Cause struct {
	// Backdates begins the IDs of the problems that it may cause unseen, and that then get a start
	// in the past, such as an idle consumer. It is "" if there are none.
	Backdates string
	// Keeps begins the headline of the problem that cannot end before the repair; "" if none does.
	Keeps string

	from, to time.Time
	shown    bool // a status has had the problem of Keeps
}

// Repair records the end of the cause.
func (c *Cause) Repair() { c.to = time.Now() }

// Times judges when problems begin and end, by what a scenario has really done. The zero value is
// ready to use.
type Times struct {
	causes []*Cause

	wellSince time.Time // zero unless all was well at the last look
	// clean is a time at which every earlier problem had ended for good. Whatever the status shows
	// later must have a later cause.
	clean time.Time
}

// Begin records the start of a cause.
func (t *Times) Begin(c Cause) *Cause {
	c.from = time.Now()
	t.causes = append(t.causes, &c)
	return &c
}

// Judge returns an error if a problem of the status begins before its cause, or if all is well
// before a repair.
func (t *Times) Judge(status *api.Status) error {
	problems := health.Evaluate(status, time.Now()).Problems
	t.noteHealth(IsHealthy(*status))

	for _, p := range status.Problems {
		if earliest := t.earliestCauseOf(p.ID); p.Since.Before(earliest.Add(-TimeSlack)) {
			return fmt.Errorf("got %q since %s, want no start before its cause, at %s or later", p.Text, clock(p.Since), clock(earliest))
		}
	}

	for _, c := range t.causes {
		if c.Keeps == "" || !c.to.IsZero() {
			continue
		}

		if c.shown && IsHealthy(*status) {
			return fmt.Errorf("got all to be well at %s, want %q until the repair", clock(time.Now()), c.Keeps)
		}

		// An earlier cause may have left the same problem, which this one need not continue.
		isOwn := func(p health.Problem) bool {
			return strings.HasPrefix(p.What, c.Keeps) && time.Since(c.from) > TimeSlack
		}
		c.shown = c.shown || slices.ContainsFunc(problems, isOwn)
	}
	return nil
}

func (t *Times) noteHealth(isWell bool) {
	switch {
	case !isWell:
		t.wellSince = time.Time{}
	case t.wellSince.IsZero():
		t.wellSince = time.Now()
	case time.Since(t.wellSince) >= events.SettleTime:
		t.clean = time.Now().Add(-events.SettleTime)
	}
}

func (t *Times) earliestCauseOf(id string) time.Time {
	earliest := t.clean
	for _, c := range t.causes {
		// A retry's backoff outlasts the repair.
		lasts := c.to.IsZero() || c.to.After(t.clean.Add(-time.Minute))
		if lasts && c.Backdates != "" && strings.HasPrefix(id, c.Backdates) {
			earliest = timex.Earlier(earliest, c.from)
		}
	}
	return earliest
}

// JudgeEvents returns an error if a problem has ended before its repair.
func (t *Times) JudgeEvents(all []api.Event) error {
	for _, c := range t.causes {
		repaired := timex.EarlierKnown(c.to, time.Now())

		for i := range all {
			e := &all[i]
			isEarly := e.Time.After(c.from.Add(TimeSlack)) && e.Time.Before(repaired.Truncate(time.Millisecond))
			if c.Keeps != "" && isEarly && resolves(e, c.Keeps) {
				return fmt.Errorf("got %q at %s, want no end before the repair at %s", e.Text, clock(e.Time), clock(repaired))
			}
		}
	}
	return nil
}

func resolves(e *api.Event, headline string) bool {
	namesIt := func(store string) bool { return strings.HasPrefix(api.StoreSubject(store)+e.AfterStore, headline) }

	return e.Kind == api.EventResolved &&
		(strings.HasPrefix(e.Text, api.ResolvedPrefix+headline) || slices.ContainsFunc(e.OtherStores, namesIt))
}

// ExcuseEnds lets the problems of all causes so far end at any time.
func (t *Times) ExcuseEnds() {
	for _, c := range t.causes {
		c.Keeps = ""
	}
}

func clock(t time.Time) string { return t.Format("15:04:05.000") }
