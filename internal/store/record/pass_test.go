package record_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestPassFor_CountsOnlyPassesThatCoverTheNeed(t *testing.T) {
	whole := &record.Request{Why: "DDL"}
	missing := &record.Request{Kind: record.PassForDamage, OnlyMissing: true}
	tenant := &record.Request{Why: "DDL", TenantScope: source.ScopeOf("a", false)}
	background := &record.Request{}

	damage := record.Need{OnlyMissing: true, Since: noon}
	laterDamage := record.Need{OnlyMissing: true, Since: noon.Add(time.Second)}

	for name, test := range map[string]struct {
		running, requested *record.Request
		need               record.Need
		want               int
	}{
		"no pass":                   {nil, nil, damage, 0},
		"a repair":                  {missing, nil, damage, 1},
		"a whole pass":              {whole, nil, damage, 1},
		"a pass that began earlier": {whole, nil, laterDamage, 0},
		"the pass after that":       {whole, missing, laterDamage, 2},
		"a tenant's passes":         {tenant, tenant, damage, 0},
		"a background pass":         {background, nil, damage, 0},
		"the pass in its place":     {background, missing, damage, 1},
		"stale documents":           {missing, missing, record.Need{}, 0},
		"that tenant":               {nil, tenant, record.Need{Tenants: []string{"a"}}, 1},
		"a further tenant":          {tenant, whole, record.Need{Tenants: []string{"a", "b"}}, 2},
	} {
		passes := record.Passes{Requested: test.requested}
		if test.running != nil {
			passes.Current = &record.Pass{ID: 1, Request: *test.running, Began: noon}
		}

		if got := passes.PassFor(test.need); got != test.want {
			t.Errorf("%s: got pass %d, want %d", name, got, test.want)
		}
	}
}

func (r tenantRecord) startBackgroundPass(now time.Time) {
	passes := &r.Live.Passes
	passes.Apply(&record.PassEvent{ID: passes.CurrentOrNextID(), Background: true}, now)
}

func TestBackgroundPass_ResumesAfterPassOverTenant(t *testing.T) {
	r := newTenantRecord()
	passes := &r.Live.Passes
	began := noon.Add(-time.Hour)
	r.startBackgroundPass(began)

	r.send(&record.TenantEvent{Compare: []string{"a"}})
	passes.SuspendBackgroundPassIfNeeded(noon, 0)
	late := &record.PassProgress{ScanPosition: record.ScanPosition{Cursor: "7"}}
	passes.Apply(&record.PassEvent{ID: 1, Began: began, Progress: late, Ended: true}, noon)
	if got, want := r.startPass(), "only [a], emptied []"; got != want || passes.Last != nil {
		t.Fatalf("got a pass over %s after %+v, want %s, and no complete pass", got, passes.Last, want)
	}

	r.send(&record.TenantEvent{Compare: []string{"a"}})
	r.endPass(false)
	r.startBackgroundPass(noon)
	passes.SuspendBackgroundPassIfNeeded(noon, 0)
	got := passes.Current
	if got == nil || got.ID != 2 || got.Cursor != "7" || !got.Began.Equal(began) || passes.Requested == nil {
		t.Fatalf("in the pause: got %+v, want the background pass where it was, and the tenant's request", got)
	}

	passes.SuspendBackgroundPassIfNeeded(noon, 2)
	if passes.Current != nil {
		t.Errorf("got %+v, want no background pass with the ID that a wait awaits", passes.Current)
	}

	r.Live.RequestFullPass("a shared table has changed", source.Commit{})
	r.startPass()
	r.endPass(false)
	if passes.Suspended != nil {
		t.Errorf("got %+v after a pass over all tenants, want no suspended pass", passes.Suspended)
	}
}

func TestDeleteGuard_RemembersCauseOfHold(t *testing.T) {
	const truncated, unrelated, wait = "categories was truncated", "a tag was deleted", "no change, but a wait"

	for name, test := range map[string]struct{ first, during, want string }{
		"a change":                {truncated, "", truncated},
		"a change during a wait":  {wait, truncated, truncated},
		"a change before another": {truncated, unrelated, truncated},
		"no change":               {wait, "", ""},
	} {
		r := newTenantRecord()
		passes := &r.Live.Passes
		request := func(why string) {
			if why == wait {
				r.Live.RequestPassFor(record.PassForWait)
			} else if why != "" {
				r.Live.RequestFullPass(why, source.Commit{})
			}
		}

		for _, whys := range [][2]string{{test.first, test.during}, {}, {unrelated}, {wait}} {
			request(whys[0])
			r.startPass()
			request(whys[1])
			held := &record.PassProgress{Held: 1}
			passes.Apply(&record.PassEvent{ID: passes.Current.ID, Progress: held, Ended: true}, noon)

			if got := passes.CauseOfHold(); got != test.want {
				t.Errorf("%s, pass %d: got the cause %q, want %q", name, passes.Last.ID, got, test.want)
			}
		}
	}
}
