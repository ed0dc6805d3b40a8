package consumers

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
)

type judge string

const (
	// truthful: once the status has said "All is well" for statedTime, and announces no repair,
	// each reader equals its tables.
	truthful judge = "true"
	// live: after the last event, that state is reached, with no command but the documented ones.
	live judge = "live"
	// harmless: no repair removes a row that exists, a failed restore empties nothing, and one
	// table's trouble delays no other.
	harmless judge = "harmless"
	// cheap: the messages, the dead letters and the restarts stay within a bound that follows from
	// the events.
	cheap judge = "cheap"
	// timely: no problem begins before its cause, or ends before its repair.
	timely judge = "timely"
)

type verdict struct {
	judge  judge
	reason string
}

func (v *verdict) String() string { return fmt.Sprintf("the judge %q objects: %s", v.judge, v.reason) }

type judges struct {
	wellSince time.Time // zero while the status has a problem, or announces a repair
	// droppedAt holds how many messages there were when the status announced a table's truncate.
	droppedAt map[string]int

	times sim.Times
}

// settleWithin allows for the turn of a routine repair, the hour of a dropped table, and the skips
// of a frozen reader.
const settleWithin = 4 * time.Hour

// statedTime covers the polls of the topics and the groups, and a delay message. A reader that
// retries a poisoned row, or one of a dropped or renamed table, becomes a problem only later.
func (w *world) statedTime() time.Duration {
	if w.struck[poison]+w.struck[drop]+w.struck[rename] > 0 {
		return (diagnosis.MaxIdle+30)*time.Second + w.plan.delay()
	}
	return 90*time.Second + w.plan.delay()
}

// fail records the first objection. It may be called from any goroutine.
func (w *world) fail(j judge, format string, args ...any) {
	v := &verdict{j, fmt.Sprintf(format, args...)}
	w.note("%s", v)
	w.verdict.CompareAndSwap(nil, v)
}

// judge reports whether the run has come to its end.
func (w *world) judge(status *api.Status) (over bool) {
	w.judgeDelayMessages(status)
	w.judgeTimes(status)

	switch {
	case !sim.IsHealthy(*status) || announcesRepair(status):
		w.judges.wellSince = time.Time{}
	case w.judges.wellSince.IsZero():
		w.judges.wellSince = time.Now()
	}

	if time.Since(w.lastStep) > settleWithin {
		w.fail(live, "got %q with the gaps %+v, the backfills %+v and the notes %q, want all to be well",
			health.Evaluate(status, time.Now()).Text, status.Gaps, status.Backfills, status.Pipelines[0].Notes)
	}

	since := w.judges.wellSince
	if since.IsZero() || min(time.Since(since), time.Since(w.lastStep)) < w.statedTime() {
		return false
	}

	w.judgeRows()
	w.judgeCost(status)
	w.judgeEnds()
	return len(w.steps) == 0
}

func (w *world) judgeRows() {
	for _, table := range tableNames {
		want := w.catalog.rowsOf(table)
		for _, r := range w.readers {
			if err := r.difference(table, want); err != nil && r.isRunning() {
				w.fail(truthful, "%v", err)
			}
		}

		if w.plan.compacted {
			w.judgeLastRecords(table, want)
		}
	}
}

// judgeLastRecords is the reader that keeps each key's last record. A new group would get the same,
// so none may be for one group.
//
// It knows no sweeps, so it keeps a row whose delete has had no message. Without initial
// snapshots, nobody has asked for the old rows on its behalf.
func (w *world) judgeLastRecords(table string, want rows) {
	got := rows{}
	for p := range int32(sim.Partitions) {
		for _, record := range w.Kafka.Topics.PartitionRecords(w.topicOf(table), p) {
			id, _ := strconv.ParseInt(string(record.Key), 10, 64)
			var payload struct{ Name string }
			if json.Unmarshal(record.Value, &payload) != nil { // a tombstone
				delete(got, id)
			} else {
				got[id] = cmp.Or(payload.Name, want[id], "a key")
			}

			if got[id] != "" && slices.ContainsFunc(record.Headers, func(h kafkasync.Header) bool { return h.Key == "for" }) {
				got[id] = "a record that other groups skip"
			}
		}
	}

	want = maps.Clone(want)
	maps.DeleteFunc(want, func(id int64, _ string) bool { return got[id] == "" && w.plan.loadsByHand() })

	hasGap := w.struck[loseWAL]+w.struck[failRestore]+w.struck[refuseTopics] > 0 || w.renames[table].to != ""
	maps.DeleteFunc(got, func(id int64, _ string) bool { return want[id] == "" && (hasGap || w.unlogged[rowKey{table, id}]) })
	if err := difference(got, want); err != nil {
		w.fail(truthful, "the last records of %s: %v", table, err)
	}
}

// judgeRemoval sees each row that a reader removes. A replica may lack a row that was just
// restored.
func (w *world) judgeRemoval(r *reader, table string, id int64) {
	for ago := time.Duration(0); ago <= replicaLag; ago += time.Second {
		if w.catalog.rowsAgo(table, ago)[id] == "" {
			return
		}
	}
	w.fail(harmless, "%s has removed the row %d of %s, which exists", r.name, id, table)
}

// isLoggedTruncate reports whether the truncate with a version is from the log. It may remove rows
// that a backfill or an earlier run has sent ahead, because their inserts follow it.
func (w *world) isLoggedTruncate(version int64) bool {
	return slices.ContainsFunc(w.Kafka.Records(), func(m kafkasync.Message) bool {
		return m.Op == kafkasync.Truncated && !m.Dropped && m.Seq == version/2
	})
}

// judgeFailedRestore looks for a sweep since a table was emptied.
func (w *world) judgeFailedRestore(table string) {
	for _, m := range w.Kafka.Records() {
		if firstNameOf(m.Table) == table && m.Sweep != 0 && m.Committed.After(w.emptied[table]) {
			w.fail(harmless, "got a sweep of %s for %q, whose restore has failed", table, m.For)
		}
	}
}

// judgeRequestForRebuild allows the status to ask for a rebuild only in the cases of the manual.
func (w *world) judgeRequestForRebuild(r *reader, loss *api.ExpiredConsumer) {
	losses := w.struck[rename] + w.struck[swap] // they end a rebuild of the old table
	if w.plan.compacted {
		losses += w.struck[pause] + w.struck[crash] // a sweep counts as lost if a reader is away
	}
	if r.kind != library {
		losses += w.struck[drop] // it reads no rebuild until it skips that table's messages
	}
	for kind, count := range w.struck {
		if describe(kind).losesMessages {
			losses += count
		}
	}

	switch {
	case w.plan.loadsByHand():
	case r.kind == assigning: // on quiet tables, nothing shows that it runs
	case loss.RebuildFailed && losses > 1:
	default:
		w.fail(live, "got a request to rebuild %+v by hand, want an automatic rebuild", *loss)
	}
}

// judgeBlockedReader sees a reader that runs, and makes no progress.
func (w *world) judgeBlockedReader(r *reader, at *api.StalledMessage) {
	// Without a row that loads, Isolate cannot tell a poisoned one from an outage.
	retriesPoison := r.poisons.hadAnyWithin(patience) && (!r.deadLetters || r.isolates)
	retriesDropped := w.struck[drop] > 0 && !r.saysGone

	if !retriesPoison && !retriesDropped {
		w.fail(harmless, "%s is blocked at %+v", r.name, *at)
	}
}

// judgeDelayMessages objects to those of a table that the nodes know to be dropped. They would
// block a reader that has kept up. A node that was killed may not know yet.
func (w *world) judgeDelayMessages(status *api.Status) {
	records := w.Kafka.Records()
	for table, from := range w.judges.droppedAt {
		isDelayed := func(m kafkasync.Message) bool { return m.Table == table && m.Delayed > 0 }
		if w.struck[killLeader]+w.struck[deleteTopic] == 0 && slices.ContainsFunc(records[from:], isDelayed) {
			w.fail(harmless, "got a delay message of the dropped table %s, want none", table)
		}
	}

	for _, table := range tableNames {
		_, isKnown := w.judges.droppedAt[table]
		if !isKnown && w.catalog.wasDropped(table) && strings.Contains(strings.Join(status.Pipelines[0].Notes, "\n"), table) {
			w.judges.droppedAt[table] = len(records)
		}
	}
}

func (w *world) judgeCost(status *api.Status) {
	for _, r := range w.readers {
		if r.notifier != nil {
			w.judgeNotifierCost(r)
		} else {
			w.judgeLetters(r)
		}
	}

	resends := 1 + len(w.readers) + w.operator.rebuilds // the initial snapshot, and the new readers
	for kind, count := range w.struck {
		resends += count * describe(kind).resends * len(w.readers)
	}

	// Each message can have a delay message or a tombstone, and a restart can repeat a change.
	const perRow, perSweep = 2, 4
	allRows := int(w.catalog.lastID)
	bound := (2+w.struck[lateCommit])*perRow*w.catalog.changes + resends*(perRow*allRows+perSweep*len(tableNames))
	if got := len(w.Kafka.Records()); got > bound {
		w.fail(cheap, "got %d messages, want at most %d", got, bound)
	}

	// A pipeline retries for a minute before it recovers from lost WAL, and each leader starts
	// over.
	const perLoss = 20
	losses, kills := w.struck[loseWAL]+w.struck[failRestore], w.struck[killLeader]+len(w.operator.newRules)
	runs := 2 + 2*(kills+w.struck[deleteTopic]+w.struck[drop]) + w.struck[lateCommit] + perLoss*(losses+min(losses, 1)*kills)
	runs += 3*w.struck[rename] + 2*w.struck[swap]
	runs += 4 * perLoss * w.struck[refuseTopics] // for a topic in use, it retries for up to four minutes
	if got := int(status.Pipelines[0].Epoch); got > runs {
		w.fail(cheap, "got %d runs of the pipeline, want at most %d", got, runs)
	}
}
