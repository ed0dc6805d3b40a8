package health

import (
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// maxListedBackfills is how many backfills get a progress line of their own.
const maxListedBackfills = 3

// UnfinishedBackfills returns the running and paused backfills that match, those that have begun
// first. A refresh never finishes, so it counts only while it is paused.
func UnfinishedBackfills(s *api.Status, matches func(*api.Backfill) bool) []*api.Backfill {
	var begun, waiting []*api.Backfill
	for i := range s.Backfills {
		switch b := &s.Backfills[i]; {
		case !b.IsUnfinished() || b.Why == "refresh" && b.State == "running" || !matches(b):
		case b.Rows > 0 || b.State == "paused":
			begun = append(begun, b)
		default:
			waiting = append(waiting, b)
		}
	}
	return append(begun, waiting...)
}

// BackfillProgressLines describes the first of some unfinished backfills, and counts the others.
func BackfillProgressLines(unfinished []*api.Backfill) (all []ProgressLine) {
	listed := min(len(unfinished), maxListedBackfills)
	for _, b := range unfinished[:listed] {
		all = append(all, backfillProgressLine(b))
	}

	more := map[string]int{}
	for _, b := range unfinished[listed:] {
		more[b.Shown()] += max(1, b.Count)
	}

	if n := more["running"]; n > 0 {
		all = append(all, ProgressLine{Text: "will then publish the rows of " + human.Pluralize(n, "more table"), Share: -1})
	}
	for _, state := range []string{"waiting", "paused"} {
		if n := more[state]; n > 0 {
			all = append(all, ProgressLine{Text: "has " + human.Pluralize(n, "more "+state+" backfill"), Share: -1})
		}
	}
	return all
}

func backfillProgressLine(b *api.Backfill) ProgressLine {
	var text string
	switch {
	case b.State == "paused":
		text = "has paused the backfill of " + b.Label()
	case b.Withheld:
		text = "has published the rows of " + b.Label() + ", and withholds the deletes"
	case b.AwaitsPipeline:
		text = "publishes the rows of " + b.Label() + " once it runs again"
	case b.Error != "":
		text = "cannot publish the rows of " + b.Label() + " yet"
	case b.IsRebuild():
		text = "is rebuilding " + b.For + " with the rows of " + api.TableLabel(b.Table, b.Count)
	default:
		text = "is publishing the rows of " + b.Label()
	}
	text += ": " + b.Progress()

	switch {
	case b.State == "paused":
		text += " (" + api.ChangeBackfillState{ID: b.ID, Do: "resume"}.CommandLine() + ")"
	case b.Count == 0:
		text += fmt.Sprintf(" (backfill %d)", b.ID)
	}
	return ProgressLine{Text: text, Share: b.Share(), Left: BackfillTimeLeft(b), Buttons: BackfillButtons(b)}
}

// BackfillTimeLeft formats the estimated time left; "" if it is unknown.
func BackfillTimeLeft(b *api.Backfill) string {
	if left := b.TimeLeft(); left > 0 {
		return "about " + human.Seconds(left.Seconds())
	}
	return ""
}

// BackfillButtons returns the commands that a backfill's state allows.
func BackfillButtons(b *api.Backfill) []StatusPageButton {
	if b.Count > 0 || b.Table == "" { // it stands for many, or could not be decoded
		return nil
	}

	subject := fmt.Sprintf("Backfill %d of %s", b.ID, b.Table)
	return stateButtons(b.State, subject, fmt.Sprintf("backfills/%d/", b.ID), api.ChangeBackfillState{ID: b.ID})
}

// RebuildButtons returns the commands for all backfills of a consumer's rebuild.
func RebuildButtons(c *api.Consumer) []StatusPageButton {
	subject := "Each backfill for " + c.Group
	return stateButtons(c.Rebuild, subject, "backfills/", api.ChangeBackfillState{For: c.Group})
}

func stateButtons(state, subject, path string, cmd api.ChangeBackfillState) []StatusPageButton {
	button := func(label, effect string) StatusPageButton {
		cmd.Do = strings.ToLower(label)
		return newButton(label, subject+effect, path+cmd.Do, cmd)
	}

	const ends = " ends for good. The rows that it has published stay in Kafka. If it repairs a gap, the gap stays open."
	switch state {
	case "running", "waiting":
		return []StatusPageButton{button("Pause", " stops until you resume it, and keeps its position."), button("Cancel", ends)}
	case "paused":
		return []StatusPageButton{button("Resume", " resumes where it was paused."), button("Cancel", ends)}
	case "failed":
		return []StatusPageButton{button("Cancel", " is no longer reported as failed. No rows are resent.")}
	}
	return nil
}

// rebuildState describes a consumer's rebuild in a few words; "" if there is none.
func rebuildState(c *api.Consumer) string {
	switch c.Rebuild {
	case "":
		return ""
	case "running":
		return "is being rebuilt"
	}
	return "its rebuild is " + c.Rebuild
}

// orderedBackfillsText returns a clause for the verdict about rebuilds and paused backfills, or "".
// Until they end, a consumer may lack rows.
func orderedBackfillsText(s *api.Status) string {
	var rebuilt []string
	for i := range s.Consumers {
		if c := &s.Consumers[i]; c.Rebuild != "" {
			rebuilt = append(rebuilt, c.Group)
		}
	}

	paused := len(UnfinishedBackfills(s, func(b *api.Backfill) bool { return b.State == "paused" }))

	switch {
	case paused == 1:
		return "a backfill is paused"
	case paused > 1:
		return human.Pluralize(paused, "backfill") + " are paused"
	case len(rebuilt) == 1:
		return "consumer " + rebuilt[0] + " is being rebuilt"
	case len(rebuilt) > 1:
		return "consumers " + human.ListUpTo(rebuilt, 3) + " are being rebuilt"
	}
	return ""
}
