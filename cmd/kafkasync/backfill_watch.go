package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// watchBackfills shows the progress of the backfills with the given ids until they have ended. If
// ids is nil, it shows all backfills, including those that have not started yet. It returns an
// error if a backfill fails while being watched.
func watchBackfills(ctx context.Context, node *client.Client, out io.Writer, asJSON bool, ids []uint64) error {
	f := backfillWatcher{out: out, asJSON: asJSON, ids: ids, printed: map[uint64]string{}}
	if ids != nil { // the caller has just started these backfills
		f.seen = backfillOutcome{alreadyEnded: map[uint64]bool{}, missedPolls: map[uint64]int{}}
		for _, id := range ids {
			f.seen.missedPolls[id] = 0
		}
	}

	for ; ; wait.For(ctx, watchInterval) {
		answer, err := node.Status(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // interrupted, which ends --watch and not the backfill
		}
		if err != nil {
			return err
		}

		ended, err := f.showStatus(&answer.Status)
		if err != nil {
			return err
		}
		if ended {
			return f.seen.err
		}
	}
}

// backfillWatcher prints the backfills after each poll. On a terminal it redraws its lines;
// otherwise it prints a line for each change.
type backfillWatcher struct {
	out     io.Writer
	asJSON  bool
	ids     []uint64 // nil: all backfills
	drawn   int      // number of lines printed after the last poll
	printed map[uint64]string
	seen    backfillOutcome
}

// showStatus prints the watched backfills in s, and reports whether they have all ended.
func (w *backfillWatcher) showStatus(s *api.Status) (ended bool, err error) {
	if s.Cluster.Leader == "" { // a node that has just started may not know the backfills yet
		return false, w.printProgress(nil, "The cluster has no leader, and only the leader can list backfills.\n")
	}

	all := s.Backfills
	rest := formatUnstartedBackfills(s)
	if w.ids != nil {
		watched := slicesx.Set(w.ids)
		all = slices.DeleteFunc(all, func(b api.Backfill) bool { return !watched[b.ID] })
		rest = ""
	}

	ended = w.seen.recordPoll(all) && rest == ""
	return ended, w.printProgress(all, rest)
}

// printProgress prints the backfills, followed by footer.
func (w *backfillWatcher) printProgress(all []api.Backfill, footer string) error {
	const footerKey = 0 // the key of footer in f.printed; no backfill has this id
	var text strings.Builder

	redrawn := isTerminal(w.out)
	if redrawn && w.drawn > 0 {
		if _, err := fmt.Fprintf(unescapedWriter(w.out), "\x1b[%dA\x1b[J", w.drawn); err != nil {
			return err
		}
	}

	w.drawn = len(all)
	for i := range all {
		b := &all[i]
		now := fmt.Sprint(b.State, b.Rows, b.Error)
		if !redrawn && w.printed[b.ID] == now {
			continue
		}
		w.printed[b.ID] = now

		if w.asJSON {
			line, err := json.Marshal(b)
			if err != nil {
				return err
			}
			text.WriteString(string(line) + "\n")
		} else {
			escapeNewlines(b)
			text.WriteString(formatProgressLine(b) + "\n")
		}
	}

	if !w.asJSON && (redrawn || w.printed[footerKey] != footer) {
		text.WriteString(footer)
		w.drawn += strings.Count(footer, "\n")
	}
	w.printed[footerKey] = footer

	_, err := io.WriteString(w.out, text.String())
	return err
}

// backfillOutcome tracks how the watched backfills end.
type backfillOutcome struct {
	// alreadyEnded holds the IDs of the backfills that had already ended at the first poll. Their
	// failures are ignored. The map is nil before the first poll.
	alreadyEnded map[uint64]bool
	// missedPolls counts, by backfill ID, the consecutive polls that did not list the backfill.
	missedPolls map[uint64]int
	// err is set once a backfill fails while being watched. It is remembered, because later polls
	// may no longer list that backfill.
	err error
}

// recordPoll records the backfills that one poll returned, and reports whether
// all have ended. Recurring backfills (refreshes) do not count, because they never end.
func (o *backfillOutcome) recordPoll(all []api.Backfill) (ended bool) {
	first := o.alreadyEnded == nil
	if first {
		o.alreadyEnded = map[uint64]bool{}
	}

	for id := range o.missedPolls {
		o.missedPolls[id]++
	}

	ended = true
	for i := range all {
		b := &all[i]
		runs := b.State == "running" || b.State == "paused"
		if _, waited := o.missedPolls[b.ID]; waited && runs {
			o.missedPolls[b.ID] = 0
		} else {
			delete(o.missedPolls, b.ID)
		}

		switch {
		case b.Why == "refresh":
		case runs:
			ended = false
		case first:
			o.alreadyEnded[b.ID] = true
		// A failed touch backfill falls back to resending the whole table.
		case b.State == "failed" && !o.alreadyEnded[b.ID] && b.Why != "touch":
			o.err = errReported
		}
	}

	// A running backfill that disappears from the list counts as ended only after two polls in a
	// row without it. One poll is not enough: a newly elected leader may omit the backfill until it
	// has applied its whole Raft log.
	for _, polls := range o.missedPolls {
		ended = ended && polls > 1
	}
	return ended
}
