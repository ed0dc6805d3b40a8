package large

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Load is the part that compares an initial load at `backfill_rate: max` with the plain script.
type Load struct{ *Events }

// Measure lets the two take turns, and returns the medians of the rounds.
func (l Load) Measure(ctx context.Context, r *rig.Rig) (_ string, err error) {
	r.Progressf("load: filling the tables with %d products", l.Products)
	s, err := newStore(ctx, r, l.Products)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, s.close(ctx)) }()

	turns := []event{{name: caseScript, run: (*store).runScript}, {name: caseLoad, run: (*store).load}}
	costs := map[string][]cost{}

	for round := range r.Rounds {
		for _, e := range turns {
			c, err := s.measureAfresh(ctx, r, e, fmt.Sprint(e.name, round))
			if err != nil {
				return "", fmt.Errorf("the %s: %w", e.name, err)
			}

			r.Progressf("%s", formatMedians(e.name, []cost{c}))
			costs[e.name] = append(costs[e.name], c)
		}
		slices.Reverse(turns)
	}

	return fmt.Sprintf("\nA load of %d products into OpenSearch.\n\n", l.Products) +
		report.Header("", "seconds", "database CPU s", "engine CPU s", "Kafka CPU s", "kafkasync CPU s") +
		formatMedians("a plain script", costs[caseScript]) +
		formatMedians("the initial load", costs[caseLoad]), nil
}

// measureAfresh runs a case with a new installation and a new index, and ends the node.
func (s *store) measureAfresh(ctx context.Context, r *rig.Rig, e event, unique string) (cost, error) {
	s.Index = s.Named(unique)
	if err := s.configure(ctx, r, unique, program.Keys{"backfill_rate": "max"}); err != nil {
		return cost{}, err
	}
	if err := r.AwaitIdle(ctx); err != nil {
		return cost{}, err
	}

	c, err := s.measure(ctx, e)
	if err != nil || e.name == caseScript { // the script removes its own index
		return c, err
	}
	return c, errors.Join(s.node.Kill(), s.Remove(ctx))
}

func formatMedians(label string, costs []cost) string {
	median := func(figure func(cost) time.Duration) string {
		seconds := slicesx.Map(costs, func(c cost) float64 { return figure(c).Seconds() })
		return fmt.Sprintf("%.1f", report.Median(seconds))
	}

	return report.Row(label,
		median(func(c cost) time.Duration { return c.took }),
		median(func(c cost) time.Duration { return c.database }),
		median(func(c cost) time.Duration { return c.engine }),
		median(func(c cost) time.Duration { return c.broker }),
		median(func(c cost) time.Duration { return c.program }))
}
