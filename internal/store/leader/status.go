package leader

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// SetStores replaces the stores of the config file.
func (s *Leader) SetStores(stores []config.Store) {
	s.reloaded.Store(&config.Config{Stores: stores})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reloadedAt = time.Now()
}

// configured returns the config whose Stores and StoresProblem are in effect.
func (s *Leader) configured() *config.Config { return cmp.Or(s.reloaded.Load(), s.cfg) }

func (s *Leader) inFile(name string) bool {
	return slices.ContainsFunc(s.configured().Stores, func(one config.Store) bool { return one.Name == name })
}

// AddTo adds the stores of the file and those that the cluster remembers to the status of the leader. Their consumer groups leave the list of
// the consumers: the stores say how far they are.
func (s *Leader) AddTo(status *api.Status) {
	records, shown := s.records.Stores(), map[string]api.Store{}
	for name := range records {
		shown[name] = api.Store{Name: name}
	}
	for _, one := range s.configured().Stores {
		shown[one.Name] = api.Store{Name: one.Name, Kind: one.Target.Kind, Pipeline: one.Pipeline, Table: one.Table}
	}
	if s.configured().StoresProblem != nil && len(shown) == 0 {
		shown[""] = api.Store{}
	}
	for _, name := range slices.Sorted(maps.Keys(shown)) {
		one := shown[name]
		known, err := recordOf(records[name])
		s.show(&one, &known, err)
		one.Warnings = slices.Concat(one.Warnings, unseenDeletes(known.Newest(), status.Repairs, time.Now()))
		showPipeline(&one, status.Pipelines)
		status.Consumers = slices.DeleteFunc(slices.Clone(status.Consumers), func(c api.Consumer) bool {
			// The processes know only the messages in their hands, and one that reaches no node tells nothing at all.
			if known.Served != nil && c.Group == record.Group(s.cfg.Name, name, known.Served.Name) && c.IdleSeconds > 0 {
				one.BehindSeconds = max(one.BehindSeconds, c.IdleSeconds)
			}
			return record.IsGroup(c.Group, s.cfg.Name, name)
		})
		s.showTables(&one, &known)
		if next := known.Next; next != nil {
			one.Filling.Total = totalOf(status.Backfills, next)
		}
		status.Stores = append(status.Stores, one)
	}
}

// showPipeline adds what the processes of a store cannot know: to them, a pipeline that publishes nothing looks like a table that nobody changes.
func showPipeline(one *api.Store, pipelines []api.Pipeline) {
	i := slices.IndexFunc(pipelines, func(p api.Pipeline) bool { return p.Name == one.Pipeline })
	if i < 0 {
		return
	}
	p := &pipelines[i]
	if one.BehindSeconds >= 0 {
		one.BehindSeconds = max(one.BehindSeconds, p.LagSeconds)
	}
	if one.Fault == nil && (p.State == string(pipeline.Waiting) || p.State == string(pipeline.Stopped)) {
		one.State = api.StoreWaiting
		one.LastError = api.LastErrorOf(&kafkasync.Fault{
			What: fmt.Sprintf("pipeline %s is %s, so no changes reach the store", p.Name, p.Shown()),
			Fix:  cmp.Or(p.Known().Fix, "kafkasync check"),
		})
	}
}

// totalOf returns about how many rows a fill gets; -1 while that is not known.
func totalOf(all []api.Backfill, f *record.Fill) int64 {
	for i := range all {
		b := &all[i]
		if b.ID == f.Backfill || f.Backfill == 0 && b.Why == "gap" && b.Pipeline == f.Definition.Pipeline && b.Table == f.Definition.Table {
			if b.State == "done" {
				return b.Rows
			}
			return cmp.Or(b.Total, -1)
		}
	}
	return -1
}

// show completes the status of one store. unread is why its record cannot be read, or nil.
func (s *Leader) show(one *api.Store, known *record.Record, unread error) {
	h, living := s.of(one.Name, nil)
	s.mu.Lock()
	lastError := cmp.Or(unread, h.lastError)
	s.mu.Unlock()
	one.Processes, one.Documents, one.BehindSeconds = len(living), -1, -1
	showFills(one, known, living)
	for i := range living {
		if r := &living[i]; r.LastError != nil {
			lastError = cmp.Or(lastError, error(r.LastError))
		}
		one.Warnings = living[0].Warnings
	}
	showUnfollowed(one, known, living)
	lastError = cmp.Or(lastError, staleness(one.Name, known))
	switch {
	case len(living) > 0 && differ(living):
		one.Warnings = append(slices.Clone(one.Warnings), kafkasync.Fault{
			What: "the store processes run with different config files; a changed query takes effect only after every process has loaded it",
			Fix:  "send SIGHUP to every 'kafkasync stores' process that still uses the old config file",
		})
	case len(living) > 0:
	case s.configured().StoresProblem != nil:
		lastError = &kafkasync.Fault{What: "the stores section of the config file has an error", Fix: "kafkasync check # shows the error"}
	case !s.heardAll():
		one.State = api.StoreStarting
	case s.inFile(one.Name):
		lastError = &kafkasync.Fault{What: "no process is running the store", Fix: "run 'kafkasync stores'; if that process is already " +
			"running, check its log"}
	default:
		one.Removed = true
		lastError = &kafkasync.Fault{
			What: "the store is no longer in the config file, so its documents are not updated",
			Fix:  "add the store to the config file again; or, if the store is no longer needed: kafkasync store drop " + one.Name,
		}
	}
	if lastError != nil {
		one.State, one.LastError = api.StoreWaiting, api.LastErrorOf(lastError)
	}
}

// staleness returns why the documents that the applications see are not current; nil if they are.
func staleness(name string, known *record.Record) error {
	newest, served := known.Newest(), known.Served
	switch {
	case newest != nil && newest.Lost():
		return &kafkasync.Fault{
			What: fmt.Sprintf("%s; this has happened before, so the next reindex is delayed until %s",
				newest.Outdated, newest.Replaceable().Format("15:04:05 MST")),
			Fix: "find out what deletes the documents, and check that all store processes use the same target address. To reindex now: " +
				"kafkasync store rebuild " + name,
		}
	case served == nil || served == newest:
	case served.Lost():
		return &kafkasync.Fault{What: served.Outdated + ", so search results are incomplete until the reindex has finished", Fix: record.FixFilling}
	case newest.Definition.Place != served.Definition.Place || newest.Definition.Pipeline != served.Definition.Pipeline:
		return &kafkasync.Fault{
			What: "the store's index or pipeline was changed in the config file, so the previous index is not updated while the new index is loading",
			Fix:  record.FixFilling,
		}
	}
	return nil
}

// showFills adds what the record and the processes know of the fills.
func showFills(one *api.Store, known *record.Record, living []record.Report) {
	one.State = api.StoreStarting
	if newest := known.Newest(); newest != nil {
		one.Pipeline, one.Table = newest.Definition.Pipeline, newest.Definition.Table
	}
	for _, f := range known.Fills() {
		p := progressOf(f.Name, known, living)
		if f == known.Served || known.Served == nil { // what the applications see, or will see first
			one.Documents, one.Target, one.Fill = p.Documents, f.Definition.Place, f.Name
			if len(living) > 0 {
				one.BehindSeconds = p.Behind.Seconds()
			}
		}
		if len(f.Refused) > 0 || f.MoreRefused {
			one.Refused, one.MoreRefused = f.Refused, f.MoreRefused
		}
		if f == known.Next {
			one.State, one.Filling = api.StoreFilling, &api.StoreFill{Why: f.Why, Documents: p.Documents}
			continue
		}
		one.State, one.Reconciliation = api.StoreFollowing, api.ReconciliationOf(&f.Passes, time.Now())
		one.Drift = api.DriftOf(f, time.Now())
		if f.Resending {
			one.State, one.Filling = api.StoreFilling, &api.StoreFill{Why: "the embedded broker was restarted or replaced and has lost its messages", Documents: -1, Total: -1}
		}
		if v := known.Verification; v != nil && !v.Began.IsZero() {
			one.Verification = v
			v.Checked = max(v.Checked, p.Checked)
		}
	}
}

// progressOf joins what the processes have reported of a fill.
func progressOf(fill string, known *record.Record, living []record.Report) record.Progress {
	all := record.Progress{Documents: -1}
	for i := range living {
		p, has := living[i].Fills[fill]
		all.Behind = max(all.Behind, p.Behind)
		if has && living[i].Process == inCharge(living, known) { // the numbers of a process that was in charge before are old
			all.Documents, all.Checked = p.Documents, p.Checked
		}
	}
	return all
}

// unseenDeletes returns a warning, for a day, if the consumers of a queue may have missed deletes. They get the ids of all rows that exist again,
// but nothing can make them look for the rows that are gone. f is the newest fill of a store, or nil.
func unseenDeletes(f *record.Fill, repairs []api.Repair, now time.Time) []kafkasync.Fault {
	if f == nil || !f.Definition.Queue {
		return nil
	}
	const shownFor = 24 * time.Hour // like the repairs
	var what string
	switch d := &f.Definition; {
	case slices.ContainsFunc(repairs, func(r api.Repair) bool { return r.Pipeline == d.Pipeline && r.Table == d.Table }):
		what = d.Table + " had a gap (missed changes), and the stream has no entries for rows that were deleted during the gap"
	case f.Why != "" && now.Sub(f.Began()) < shownFor:
		what = "the store began to resend all rows at " + f.Began().Format("2006-01-02 15:04 UTC") + ", because " + f.Why + "; the stream " +
			"may have no entries for rows that were deleted before that time"
	default:
		return nil
	}
	return []kafkasync.Fault{{
		What: what, Risk: "the stream's consumers may still hold data for the deleted rows",
		Fix: "find the rows that no longer exist in the table, and delete them from the consumers' data; this warning disappears after a day",
	}}
}

// Pulses returns, for the charts, the write counter and the lag of each store that has a process.
func (s *Leader) Pulses(now time.Time) map[string]pipeline.Pulse {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[string]pipeline.Pulse, len(s.heard))
	for name, h := range s.heard {
		pulse := pipeline.Pulse{Messages: h.written, LagBytes: -1, LagSeconds: -1}
		for _, r := range h.reports {
			if now.Sub(r.at) > record.SilentAfter {
				continue
			}
			for _, progress := range r.Fills {
				pulse.LagSeconds = max(pulse.LagSeconds, progress.Behind.Seconds())
			}
			if p := s.pipelines.Find(r.Definition.Pipeline); p != nil {
				pulse.LagSeconds = max(pulse.LagSeconds, p.Status.Pulse(now).LagSeconds)
			}
		}
		all[name] = pulse
	}
	return all
}
