package store

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// reindexOnDataLoss requests a reindex if err says that the target has lost data (ErrDataLost). Any
// other error is returned unchanged.
func (gen *generation) reindexOnDataLoss(ctx context.Context, err error) error {
	if !errors.Is(err, target.ErrDataLost) {
		return err
	}
	return gen.requestReindex(ctx, target.ErrDataLost.Error())
}

// requestReindex asks the leader to replace this generation with a new one.
func (gen *generation) requestReindex(ctx context.Context, why string) error {
	gen.requesting.Lock() // all writers notice a loss together, and one survey is enough
	defer gen.requesting.Unlock()
	known, event := gen.cachedRaftState(), record.Event{Generation: gen.name, Outdated: why}
	if known.Name == "" || known.Outdated != "" {
		return nil
	}
	if why == target.ErrDataLost.Error() {
		event.Presence, _ = gen.survey(ctx, known) // the loss must be recorded anyway
	}
	if event.Presence == record.OnSome {
		gen.log.WarnContext(ctx, "the target's address alternates between servers", "fill", gen.name)
	} else {
		gen.log.WarnContext(ctx, "reindexing the store", "fill", gen.name, "why", why)
	}
	return gen.leader.Send(ctx, event)
}

// survey checks for data loss over several new connections, which may reach different servers.
func (gen *generation) survey(ctx context.Context, known *record.Generation) (seen record.Presence, err error) {
	for n := 0; n < redial.Attempts && gen.target.Marker != nil; n++ {
		found := record.OnAll
		err := gen.target.Marker.CheckAndRaiseDataLossCounter(redial.Fresh(ctx), gen.name, known.Mark, known.Mark)
		if errors.Is(err, target.ErrDataLost) {
			found = record.OnNone
		} else if err != nil {
			return seen, err
		}
		if seen != "" && seen != found {
			return record.OnSome, nil
		}
		seen = found
	}
	return seen, nil
}

// surveyWhileLost tells the leader if a lost generation comes and goes while its reindex is
// delayed: see record.Generation.EarliestReindexTime. Only one process reports: each remembers its
// own writes, so two may disagree about one server, which would look like two servers.
func (gen *generation) surveyWhileLost(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if !answer.InCharge || known != answer.Record.NewestGeneration() || known.Outdated != target.ErrDataLost.Error() {
		return nil
	}
	seen, err := gen.survey(ctx, known)
	if err != nil || seen == known.Presence && seen != record.OnSome {
		return err
	}
	return gen.leader.Send(ctx, record.Event{Generation: gen.name, Presence: seen})
}

// requireOnAllServers returns ErrDataLost if a reindex has reached only some of the servers behind
// the target's address. The store would otherwise look healthy until its next reconnect.
func (gen *generation) requireOnAllServers(ctx context.Context, known *record.Generation) error {
	seen, err := gen.survey(ctx, known)
	if seen == record.OnSome || seen == record.OnNone {
		return target.ErrDataLost
	}
	return err
}
