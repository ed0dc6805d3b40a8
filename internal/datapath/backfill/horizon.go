package backfill

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// To find the rows that were written during a gap, Postgres needs the oldest transaction id that
// was open at its start. That cannot be asked afterwards, so it is saved while the pipeline is
// healthy.

// HorizonStore keeps horizons in the cluster.
type HorizonStore interface {
	// Horizons returns those of all pipelines, because a renamed pipeline has gaps that begin at
	// the checkpoint of its former name.
	Horizons() []source.Horizon
	// SaveHorizons replaces the horizons of this pipeline.
	SaveHorizons(ctx context.Context, horizons []source.Horizon) error
}

// horizonAt returns the horizon for the changes after a position, or "" if none is known.
func (s *schedule) horizonAt(known []source.Horizon, p source.Position) source.Horizon {
	if db, ok := s.Source.(source.HorizonTracker); ok {
		return db.HorizonAt(known, p)
	}
	return ""
}

// saveHorizons stores the source's current horizon, and drops the horizons that neither the
// checkpoint nor a gap needs. It first waits until the checkpoint has passed the last one, or a
// lagging pipeline would keep replacing the horizon that it is about to reach.
func (s *schedule) saveHorizons(ctx context.Context, view *View) {
	db, ok := s.Source.(source.HorizonTracker)
	if !ok || s.Horizons == nil || s.Mode == Off {
		return
	}

	current := db.CurrentHorizon()
	isLastAhead := s.lastHorizon != "" && db.HorizonAt([]source.Horizon{s.lastHorizon}, view.Checkpoint) == ""
	if current == s.lastHorizon || isLastAhead {
		return
	}

	known := s.Horizons.Horizons()
	needed := map[source.Position]bool{view.Checkpoint: true}
	for _, g := range view.Gaps {
		needed[g.From] = true
	}

	keep := []source.Horizon{current}
	for p := range needed {
		if h := db.HorizonAt(known, p); h != "" && !slices.Contains(keep, h) {
			keep = append(keep, h)
		}
	}

	if err := s.Horizons.SaveHorizons(ctx, keep); err != nil {
		s.Logger.DebugContext(ctx, "the horizon for the repair of gaps could not be saved", "err", err)
		return
	}

	s.lastHorizon = current
	s.Logger.DebugContext(ctx, "saved the horizon for the repair of gaps", "horizon", string(current))
}
