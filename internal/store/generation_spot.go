package store

import (
	"cmp"
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// A store is quiet once neither it nor its count of documents has changed for quietAfter. The
	// spot check then takes the place of the count, except every quietCountInterval.
	quietAfter         = 15 * time.Second
	quietCountInterval = time.Minute
	// maxSkippableAge is the age of a spot check up to which a count may take the next one's place.
	// Two spot checks are then still less than 30 s apart.
	maxSkippableAge = 12 * time.Second
)

// activity is what the monitor knows about a store's last changes.
type activity struct {
	written              uint64
	documents            int64
	changedAt, countedAt time.Time
}

// checkTarget is the periodic check of the target: for data loss, for damage, and for the number of
// documents. A quiet store does only one of the last two, so spot checks cost it no request.
func (m *monitor) checkTarget(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if err := m.checkAndRaiseMark(ctx, answer, known); err != nil {
		return err
	}

	quiet := m.isQuiet(answer)
	countDue := time.Since(m.activity.countedAt) >= quietCountInterval
	_, checkedAt := m.gen.spots.Status()

	var failure error
	if !quiet || !countDue || time.Since(checkedAt) > maxSkippableAge {
		intact, err := m.gen.spots.Check(ctx, answer, known)
		if intact && quiet && !countDue {
			return nil
		}
		failure = err
	}

	m.activity.countedAt = time.Now()
	_, err := m.gen.countDocuments(ctx, answer, known)
	return cmp.Or(err, failure)
}

func (m *monitor) isQuiet(answer *record.Answer) bool {
	last := &m.activity
	written, documents := m.gen.store.written.Load(), m.gen.documentCount.Load()

	if written != last.written || documents != last.documents || documents < 0 || !answer.IsStoreIdle() {
		last.written, last.documents = written, documents
		last.changedAt = time.Now()
	}
	return time.Since(last.changedAt) >= quietAfter
}

// saveSample merges this process's sample with those of the store's other processes.
func (gen *generation) saveSample(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	return gen.sample.Merge(ctx)
}

// saveLoadedSample stores the sample of a generation that is about to go live. If this process has
// written all documents, the sample is complete, and needs no draw.
func (f *filler) saveLoadedSample(ctx context.Context, answer *record.Answer) error {
	if f.created && answer.Processes == 1 && f.gen.target.Reader != nil {
		f.gen.sample.MarkDrawn()
	}
	return f.gen.sample.Save(ctx)
}

// addSpotCheckLocked adds the spot checks of the live generation to a report.
func (s *Store) addSpotCheckLocked(r *record.Report) {
	if s.cfg.Target.Reader == nil {
		return
	}
	r.SpotCheck = &record.SpotCheck{}

	live := s.leader.CachedState().Record.Live
	if live == nil || s.generations[live.Name] == nil {
		return
	}

	status, checkedAt := s.generations[live.Name].spots.Status()
	r.SpotCheck = &status
	if !checkedAt.IsZero() {
		r.SpotChecked = checkedAt.Add(s.leader.clock.Offset())
	}
}
