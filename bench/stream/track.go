package stream

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Tracking measures what a rule's `track` costs, if both of two tracked columns change in each row.
// All contenders read the same kind of WAL or binlog.
type Tracking struct{}

// Measure repeats the workload of the part "commit" with and without `track`, in turns.
func (Tracking) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	if r.Source == "postgres" {
		if err := logTrackedColumns(ctx, r); err != nil {
			return "", err
		}
	}

	p, err := newPipeline(ctx, r, database.Name, rig.Topic)
	if err != nil {
		return "", err
	}

	rivals := contenders{{"no `track`", p.startTracking()}, {"two tracked columns", p.startTracking("featured", "updated_at")}}
	if r.Before != "" {
		rivals = append(rivals, contender{rig.EarlierLabel, p.earlier().startTracking()})
	}

	samples := map[string][]sample{}
	for n := range r.Rounds + 1 {
		err := rivals.takeTurns(round{number: n}, func(c contender) error {
			return c.run(ctx, func(running *Publisher) error {
				s, err := running.measureUpdate(ctx, r.Rows, database.UpdateProducts)
				r.Progressf("round %d: %s: %s", n, c.name, s)

				if n > 0 { // the first warms up the broker
					samples[c.name] = append(samples[c.name], s)
				}
				return err
			})
		})
		if err != nil {
			return "", err
		}
	}
	return trackingMarkdown(rivals, samples), nil
}

func logTrackedColumns(ctx context.Context, r *rig.Rig) error {
	session, err := r.DB.Connect(ctx, database.Name)
	if err != nil {
		return err
	}
	defer session.Close(ctx) //nolint:errcheck // all statements have completed by then

	return session.Exec(ctx,
		"CREATE UNIQUE INDEX tracked ON products (id, featured, updated_at)",
		"ALTER TABLE products REPLICA IDENTITY USING INDEX tracked")
}

// startTracking returns a function that starts the node with some tracked columns.
func (p *pipeline) startTracking(columns ...string) func(context.Context) (*Publisher, error) {
	return func(ctx context.Context) (*Publisher, error) {
		delete(p.rule, "track")
		if len(columns) > 0 {
			p.rule["track"] = columns
		}

		if err := p.node.RewriteConfig(); err != nil {
			return nil, err
		}
		return p.startCaughtUp(ctx)
	}
}

func trackingMarkdown(rivals contenders, samples map[string][]sample) string {
	var text strings.Builder
	text.WriteString("## Tracked columns\n\n")
	text.WriteString(report.Header("", "rows/s", "ratio", "CPU us/row", "ratio", "with the server's sender, us/row", "ratio"))

	withSender := func(s sample) float64 { return s.microsecondsPerRow(s.cpu + s.sender) }
	for _, c := range rivals {
		cells := []string{c.name}
		for _, figure := range []func(sample) float64{sample.rowsPerSecond, sample.cpuPerRow, withSender} {
			own, base := slicesx.Map(samples[c.name], figure), slicesx.Map(samples[rivals[0].name], figure)
			cells = append(cells, fmt.Sprintf("%.1f", report.Median(own)), fmt.Sprintf("%.2f", report.Median(report.Ratios(own, base))))
		}
		text.WriteString(report.Row(cells...))
	}
	return text.String()
}
