package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/source"
)

// advance takes the fills through the stages that are the leader's. r is the report of the process in charge.
func (s *Leader) advance(ctx context.Context, name string, known *record.Record, r *record.Report, m *supervisor.Pipeline) (err error) {
	next := known.Next // advanceFill replaces known
	for _, f := range known.Fills() {
		if f.Definition.Pipeline == m.Name && (f == next || f.Resending) {
			err = cmp.Or(s.advanceFill(ctx, name, known, *f, r, m), err)
		}
	}
	return err
}

func (s *Leader) advanceFill(ctx context.Context, name string, known *record.Record, f record.Fill, r *record.Report, m *supervisor.Pipeline) error {
	stage, id, rows := f.Stage, f.Backfill, int64(0)
	view := m.Backfills.View()
	var err error
	switch f.Stage {
	case record.Created:
		if !s.awaitsDependencies(name, &f, r, m) {
			err = s.begin(ctx, name, known, &f, m, &view)
		}
	case record.Filling:
		rows, err = s.watch(ctx, name, &f, rowsBefore(known, &f, r), m, &view)
		if f.Resending && f.Stage == record.Sent {
			if ok, err := guardResend(name, known, r, rows); !ok {
				return err
			}
		}
	case record.Planned, record.Sent:
	}
	if err != nil || f.Stage == stage && f.Backfill == id {
		return err
	}
	changed, err := s.change(ctx, name, func(stored *record.Record) {
		if same := stored.Fill(f.Name); same != nil {
			same.Stage, same.Backfill = f.Stage, f.Backfill
			if f.Stage == record.Sent {
				stored.Rows = rows
			}
		}
	})
	if err == nil {
		*known = changed
	}
	return err
}

// stepTimeout bounds a step that asks Kafka. The report of a process waits for it.
const stepTimeout = 5 * time.Second

// begin sets where the consumer group of a fill begins, and then requests its rows. In the other order, the changes in between would be lost.
func (s *Leader) begin(ctx context.Context, name string, known *record.Record, f *record.Fill, m *supervisor.Pipeline, view *backfill.View) error {
	if table := f.Definition.Table; !slices.Contains(cluster.TableNames(view.Covered), table) {
		return &kafkasync.Fault{Class: kafkasync.Wait, What: fmt.Sprintf("pipeline %s does not publish %s", m.Name, table), Fix: cluster.UnknownTableFix(table, view.Covered)}
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	group, topic := record.Group(s.cfg.Name, name, f.Name), f.Definition.Topic
	f.Stage = record.Filling
	// At its first start a pipeline sends all rows by itself. If the topic still has all of its messages, a second backfill would only
	// make the store load each row twice.
	if sendsExisting(m, view, f.Definition.Table) && !beganOnFormerBroker(known, view, f.Definition.Table) {
		lags, err := s.groups.Reset(ctx, group, topic, consumer.Earliest())
		if err != nil || !slices.ContainsFunc(lags, func(l consumer.PartitionLag) bool { return l.Begin > 0 }) {
			return err
		}
	}
	if _, err := s.groups.Reset(ctx, group, topic, consumer.Latest()); err != nil {
		return err
	}
	if err := s.cancelRows(ctx, name, []string{f.Name}, m); err != nil { // those that began on a former broker
		return err
	}
	return s.startBackfill(ctx, name, f, m)
}

// sendsExisting reports whether a pipeline still has to send the rows that a table had at its first start.
func sendsExisting(m *supervisor.Pipeline, view *backfill.View, table string) bool {
	return slices.ContainsFunc(view.Gaps, func(g source.Gap) bool {
		return g.Table == table && g.Cause == source.Existing && m.Backfills.Mode.Closes(g)
	})
}

// startBackfill starts a backfill for the consumer group of a fill alone.
func (s *Leader) startBackfill(ctx context.Context, name string, f *record.Fill, m *supervisor.Pipeline) error {
	if err := m.Backfills.RequireReady(ctx); err != nil {
		return err
	}
	started, err := m.Backfills.Start(ctx, []string{f.Definition.Table}, api.StartBackfill{For: record.Group(s.cfg.Name, name, f.Name)})
	if err == nil {
		f.Backfill = started[0].ID
	}
	return err
}

// rowsBefore returns how many rows the table had before the next fill, as far as known. The last fill may be long ago: if the table has shrunk
// since, the store has followed it, and a target that can be counted shows that.
func rowsBefore(known *record.Record, f *record.Fill, r *record.Report) int64 {
	if f.Resending { // guardResend decides
		return 0
	}
	if p, runs := r.Fills[f.Name]; runs && p.Documents >= 0 {
		return min(known.Rows, p.Documents)
	}
	return known.Rows
}

// watch notices when Kafka has all rows of a fill, and returns their number then. before is how many rows the table had.
func (s *Leader) watch(ctx context.Context, name string, f *record.Fill, before int64, m *supervisor.Pipeline, view *backfill.View) (rows int64, err error) {
	table := f.Definition.Table
	at := slices.IndexFunc(view.Backfills, func(b backfill.Backfill) bool {
		return b.ID == f.Backfill || f.Backfill == 0 && b.Table == table && slices.ContainsFunc(b.Gaps, func(g source.Gap) bool { return g.Cause == source.Existing })
	})
	switch {
	case at < 0 && f.Backfill == 0 && sendsExisting(m, view, table): // it has not begun yet
		return 0, nil
	case at < 0: // its end was forgotten while no process reported, or the rows of the first start will not come
		return 0, s.startBackfill(ctx, name, f, m)
	}
	b := &view.Backfills[at]
	what := fmt.Sprintf("backfill %d, which loads the store's rows, is in the %s state", b.ID, b.State)
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: what}
	switch {
	case b.State == backfill.Running && b.Fault == nil:
		return 0, nil
	case b.State == backfill.Running:
		return 0, b.Fault
	case b.State == backfill.Paused:
		fault.Fix = fmt.Sprintf("kafkasync backfill resume %d", b.ID)
	case b.State != backfill.Done && f.Backfill == 0:
		return 0, s.startBackfill(ctx, name, f, m)
	case b.State != backfill.Done:
		fault.Fix = "kafkasync store rebuild " + name
	case f.Definition.InPlace && !f.Definition.Queue && !f.Adopt && 2*b.Rows < before: // its sweep would delete what the applications read
		fault.What = fmt.Sprintf("table %s has shrunk from %s to %s rows; "+
			"as a precaution, the documents of the missing rows are not deleted yet",
			table, human.Grouped(before), human.Grouped(b.Rows))
		fault.Fix = "restore any rows that were deleted by mistake; then, to sync the store with the table: kafkasync store rebuild " + name
	default:
		f.Stage = record.Sent
		return b.Rows, nil
	}
	return 0, fault
}

// resendRefused requests all rows for a fill that has refused more documents than it lists, once it takes all of the listed ones: then the cause
// has passed.
func (s *Leader) resendRefused(ctx context.Context, name string, known *record.Record, m *supervisor.Pipeline) error {
	for _, one := range known.Fills() {
		if !one.MoreRefused || len(one.Refused) > 0 || one.Definition.Pipeline != m.Name {
			continue
		}
		f := *one
		if err := s.startBackfill(ctx, name, &f, m); err != nil {
			return err
		}
		changed, err := s.change(ctx, name, func(r *record.Record) {
			same := r.Fill(f.Name)
			if same == nil {
				return
			}
			same.MoreRefused, same.Backfill = false, f.Backfill
			same.Swept = same.Sweep // a sweep that has waited for this is replaced by the one behind these rows
			if same == r.Next {     // it is not complete before these rows have come
				same.Stage = record.Filling
			}
		})
		if err != nil {
			return err
		}
		*known = changed
	}
	return nil
}

// cancelRows ends the backfills for fills that were replaced. Nobody reads them, and they would take turns with the one that counts.
func (s *Leader) cancelRows(ctx context.Context, name string, fills []string, m *supervisor.Pipeline) error {
	for _, b := range m.Backfills.View().Backfills {
		useless := slices.ContainsFunc(fills, func(fill string) bool { return b.For == record.Group(s.cfg.Name, name, fill) })
		if !useless || b.State != backfill.Running && b.State != backfill.Paused {
			continue
		}
		b.State, b.Ended = backfill.Canceled, time.Now()
		b.SetFault(nil)
		switch _, err := m.Backfills.Save(ctx, b, nil); {
		case errors.Is(err, backfill.ErrChanged): // it has just stored its progress
			return s.cancelRows(ctx, name, fills, m)
		case err != nil:
			return err
		}
	}
	return nil
}

// endGroup deletes the consumer group of a former fill, and reports whether nothing more has to be done about it. Kafka refuses as long as the
// group has members, and for good without the right to it.
func (s *Leader) endGroup(ctx context.Context, h *storeHeard, name, fill string) bool {
	const tries = 60
	err := s.deleteGroup(ctx, name, fill)
	if h.refusals[fill]++; err != nil && h.refusals[fill] < tries {
		return false
	}
	delete(h.refusals, fill)
	if err != nil {
		s.log.WarnContext(ctx, "the consumer group of a previous reindex could not be deleted, and stays until Kafka expires the group",
			"store", name, "err", err)
	}
	return true
}

func (s *Leader) deleteGroup(ctx context.Context, name, fill string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return s.groups.Delete(ctx, record.Group(s.cfg.Name, name, fill))
}
