package health

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// ProgressLine is a line of the status that describes ongoing work, such as a backfill or a
// reindex.
type ProgressLine struct {
	Text  string
	Share float64 // the fraction done, from 0 to 1; -1 if unknown
	Left  string  // the estimated time left; "" if unknown

	Buttons []StatusPageButton
}

const (
	// catchUpLag is the lag at which a pipeline is reported as catching up.
	catchUpLag = 10 // seconds
)

// PipelineProgressLines returns a pipeline's work in progress.
func PipelineProgressLines(s *api.Status, p *api.Pipeline) (all []ProgressLine) {
	if p.State == "streaming" {
		left := ""
		if p.CatchUpSeconds != nil {
			left = "about " + human.Seconds(*p.CatchUpSeconds)
		}

		switch {
		case p.Transaction != nil:
			text := fmt.Sprintf("is publishing a large transaction: %s rows so far", human.WithCommas(int64(p.Transaction.Rows)))
			if p.LagBytes > 0 {
				text += ", " + human.Size(p.LagBytes) + " of WAL or binlog left"
			}
			all = append(all, ProgressLine{Text: text, Share: -1, Left: left})
		case p.LagSeconds >= catchUpLag && p.LagBytes > 0:
			all = append(all, ProgressLine{Text: "is catching up: " + human.Size(p.LagBytes) + " of WAL or binlog left", Share: -1, Left: left})
		}
	}

	for _, why := range p.SlowedBy {
		all = append(all, ProgressLine{Text: "publishes slowly, because " + why, Share: -1})
	}
	for _, note := range p.Notes {
		all = append(all, ProgressLine{Text: "notes that " + note, Share: -1})
	}
	if c := p.Cascades; c != nil && (c.Views > 0 || c.Followed+c.Missed > 0) {
		all = append(all, ProgressLine{Text: describeCascades(c), Share: -1})
	}
	if p.Throttle != nil {
		all = append(all, ProgressLine{Text: "is throttling its backfills, because " + p.Throttle.Why, Share: -1})
	}

	unfinished := UnfinishedBackfills(s, func(b *api.Backfill) bool { return b.Pipeline == p.Name })
	return slices.Concat(all, BackfillProgressLines(unfinished), pendingInitialSnapshotLines(s, p, unfinished))
}

// pendingInitialSnapshotLines returns status lines for the tables whose initial snapshot has not
// been published yet. It omits a table if one of the given backfills is for that table.
func pendingInitialSnapshotLines(s *api.Status, p *api.Pipeline, backfills []*api.Backfill) (all []ProgressLine) {
	sent := make(map[string]bool, len(backfills))
	for _, b := range backfills {
		sent[b.Table] = true
	}

	for _, gaps := range slicesx.GroupBy(s.Gaps, func(g *api.Gap) (closing, has bool) {
		return g.Closing, g.Pipeline == p.Name && g.IsInitialSnapshot() && !sent[g.Table]
	}) {
		tables := slicesx.Map(gaps, func(g *api.Gap) string { return api.TableLabel(g.Table, g.Count) })

		text := "will publish the rows of " + human.ListUpTo(tables, 3)
		if !gaps[0].Closing {
			text = fmt.Sprintf("has not published the rows that existed in %s before the pipeline first started (%s)",
				human.ListUpTo(tables, 3), gaps[0].SuggestedRemedy())
		}
		all = append(all, ProgressLine{Text: text, Share: -1})
	}
	return all
}

// ConsumerState describes a consumer's progress in a few words.
func ConsumerState(c *api.Consumer) string {
	state := human.Join("; ", rebuildState(c), consumerProgress(c))
	if open := c.OpenDeadLetters(); open > 0 {
		state += "; " + human.Pluralize(open, "open dead letter")
	}
	if slices.ContainsFunc(c.Topics, func(t api.ConsumerTopic) bool { return t.IgnoresSweeps }) {
		state += "; ignores sweeps"
	}
	return state
}

func consumerProgress(c *api.Consumer) string {
	switch {
	case !c.Running:
		return "is not running"
	case c.Lag == 0:
		return "is caught up"
	case c.IdleSeconds >= diagnosis.MaxIdle:
		return "has made no progress for " + human.Seconds(c.IdleSeconds) + " in at least one partition"
	case c.CatchUpSeconds != nil && *c.CatchUpSeconds >= catchUpLag:
		return "is catching up, about " + human.Seconds(*c.CatchUpSeconds) + " left"
	default:
		return "is consuming"
	}
}

// FormatRaftLag formats the number of Raft log entries that a node has not applied. Without a
// leader the number comes from the node itself, so it is a lower bound.
func FormatRaftLag(n api.Node, leader string) string {
	switch {
	case !n.Reachable:
		return "unreachable"
	case leader != "":
		return fmt.Sprint(n.Lag)
	case n.Lag > 0:
		return fmt.Sprintf("at least %d", n.Lag)
	default:
		return "not known"
	}
}

func describeCascades(c *api.Cascades) string {
	text := fmt.Sprintf("has followed %s and missed %s", human.Pluralize(int(c.Followed), "cascade"), human.WithCommas(int(c.Missed)))
	if c.Views == 0 {
		return text + "; no read view is open"
	}
	return text + fmt.Sprintf("; its oldest read view is %.1fs old", c.OldestViewSeconds)
}
