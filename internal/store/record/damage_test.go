package record

import (
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// repairsAfter plays findings at the given seconds, with passes that take no time. It returns the
// seconds at which passes ran, and the last one at which the damage was open.
func repairsAfter(findings []int, ephemeral bool) (passes []int, openUntil int) {
	start := time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC)
	r := &Record{Live: &Generation{Name: "fill", Stage: Sent}}

	for second := range slices.Max(findings) + 300 {
		now := start.Add(time.Duration(second) * time.Second)
		if slices.Contains(findings, second) {
			r.ApplyStoreEvent(&Event{Generation: "fill", Damage: &Finding{Missing: 3, Sampled: SampleSize}}, now)
		}

		r.RepairDamage(now, ephemeral)
		if r.Live.Damage.IsOpen() {
			openUntil = second
		}

		if p := &r.Live.Passes; p.Requested != nil {
			id := p.CurrentOrNextID()
			p.Apply(&PassEvent{ID: id}, now)
			p.Apply(&PassEvent{ID: id, Progress: &PassProgress{}, Ended: true}, now)
			passes = append(passes, second)
		}
	}
	return passes, openUntil
}

func TestDamage_EndsWithPassAfterDeletionHasStopped(t *testing.T) {
	for name, test := range map[string]struct {
		findings, want []int
		ephemeral      bool
	}{
		"one deletion":       {findings: []int{0}, want: []int{0}},
		"a slow deletion":    {findings: []int{0, 10, 20}, want: []int{0, 15, 45, 80}},
		"returning damage":   {findings: []int{0, 70, 140, 210, 280, 350}, want: []int{0, 70, 140, 210, 330, 570}},
		"after a quiet hour": {findings: []int{0, 10, 4000, 4005}, want: []int{0, 15, 70, 4000, 4015, 4065}},
		"an ephemeral run":   {findings: []int{0, 5, 10}, want: []int{0, 5, 10}, ephemeral: true},
	} {
		got, openUntil := repairsAfter(test.findings, test.ephemeral)
		if !slices.Equal(got, test.want) || openUntil != slices.Max(test.want) {
			t.Errorf("%s: got passes at %v s and damage until %d s, "+
				"want passes at %v s, and damage until the last", name, got, openUntil, test.want)
		}
	}
}

func TestDamage_RepairNeverStandsForWholePass(t *testing.T) {
	whole := func(r *Record) { r.Live.RequestFullPass("a view has changed", source.Commit{}) }
	missing := func(r *Record) { r.Live.RequestMissingDocuments() }
	start := func(r *Record) { r.Live.Passes.Apply(&PassEvent{ID: 1}, time.Now()) }
	abort := func(r *Record) { r.Live.Passes.AbortCurrent() }

	for name, test := range map[string]struct {
		steps     []func(*Record)
		wantWhole bool
	}{
		"only damage":       {[]func(*Record){missing, missing}, false},
		"an aborted repair": {[]func(*Record){missing, start, abort}, false},
		"a later change":    {[]func(*Record){missing, whole}, true},
		"an earlier change": {[]func(*Record){whole, missing}, true},
		"an aborted pass":   {[]func(*Record){whole, start, missing, abort}, true},
		"a volatile query":  {[]func(*Record){missing, func(r *Record) { r.Live.Passes.Regular = "now()" }}, true},
	} {
		r := &Record{Live: &Generation{Stage: Sent}}
		for _, step := range append(test.steps, start) {
			step(r)
		}

		p := &r.Live.Passes
		onlyMissing := p.Current.OnlyMissing
		p.Apply(&PassEvent{ID: 1, Progress: &PassProgress{}, Ended: true}, time.Now())
		if onlyMissing == test.wantWhole || (p.Last != nil) != test.wantWhole {
			t.Errorf("%s: got only the missing documents: %t, and the last whole pass %+v, "+
				"want a whole pass: %t", name, onlyMissing, p.Last, test.wantWhole)
		}
	}
}

// damagedStore is a store whose passes take a second.
type damagedStore struct {
	Record

	now time.Time
}

func newDamagedStore() *damagedStore {
	return &damagedStore{
		Record{Live: &Generation{Name: "fill", Stage: Sent}},
		time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC),
	}
}

func (s *damagedStore) report(e Event) {
	e.Generation = "fill"
	s.now = s.now.Add(time.Second)
	s.ApplyStoreEvent(&e, s.now)
	s.RepairDamage(s.now, false)
}

func (s *damagedStore) find() { s.report(Event{Damage: &Finding{Missing: 3}}) }

func (s *damagedStore) start() {
	s.report(Event{Pass: &PassEvent{ID: s.Live.Passes.CurrentOrNextID()}})
}

func (s *damagedStore) end() {
	s.report(Event{Pass: &PassEvent{
		ID: s.Live.Passes.CurrentOrNextID(), Progress: &PassProgress{}, Ended: true,
	}})
}

func (s *damagedStore) changeTenant() {
	s.Live.RequestPass("a child row was deleted", source.Commit{Xid: 7}, source.ScopeOf("busy", false))
}

func (s *damagedStore) pace() Pace {
	return (&Answer{Now: s.now}).PolicyOf(s.Live, s.Live.Passes.Current).Pace
}

func TestDamage_IsRepairedBesideBusyTenant(t *testing.T) {
	s := newDamagedStore()
	s.changeTenant()
	s.find()

	s.changeTenant()
	s.start()
	if got := s.Live.Passes.Current; got.Only != nil || s.pace() != PaceRepair {
		t.Errorf("got the pass %+v at pace %d, want one over all tenants at the pace of a load", got, s.pace())
	}

	s.changeTenant()
	s.end()
	s.start()
	if got := s.Live.Passes.Current; s.Live.Damage.IsOpen() || got.Only == nil || s.pace() != PaceStore {
		t.Errorf("got %+v and the pass %+v, want no damage, and the tenant's usual pass", s.Live.Damage, got)
	}
}

func TestDamage_StaysRepairedWhileItIsConfirmed(t *testing.T) {
	s := newDamagedStore()
	s.find()
	s.find()
	s.start()
	s.end()

	s.changeTenant()
	s.start()
	s.end()
	if d := &s.Live.Damage; !d.IsConfirming() || d.Repairs != 1 {
		t.Errorf("got %+v, want one repair that awaits its confirmation", d)
	}

	s.find()
	if d := &s.Live.Damage; !d.IsOpen() || d.IsConfirming() {
		t.Errorf("after another finding: got %+v, want missing documents", d)
	}
}

func TestDamage_DoesNotHurryRegularPassesWhileItBacksOff(t *testing.T) {
	s := newDamagedStore()
	s.Live.Passes.Regular = "now()"

	for _, want := range []Pace{PaceRepair, PaceStore} {
		s.find()
		s.start()
		if got := s.pace(); got != want {
			t.Errorf("got the pace %d, want %d", got, want)
		}
		s.end()
	}
}
