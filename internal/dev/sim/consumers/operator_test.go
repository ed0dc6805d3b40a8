package consumers

import (
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
)

const pipelineName = "shop"

// operator runs the commands that the status prints, and those that the manual prescribes for a new
// consumer. The operator knows what was done to the tables on purpose, but nothing about the
// readers' rows.
type operator struct {
	seen     map[string]time.Time // when each problem was first shown, or last acted on
	rebuilds int
	newRules map[string]string // by table: the new name that the config file gives its topic
}

// patience is how long the operator leaves a problem alone.
const patience = time.Minute

// command reports whether the nodes have accepted a command.
func (w *world) command(path string, c api.Command) bool {
	if len(w.Running) == 0 {
		return false
	}

	refusal := w.Command(path, c)
	w.note("%s: %q", c.CommandLine(), refusal)
	return refusal == ""
}

// rebuildReader is 'kafkasync consumer rebuild'.
func (w *world) rebuildReader(r *reader) bool {
	w.operator.rebuilds++
	return w.command("backfills", api.StartBackfill{Pipeline: pipelineName, Table: "*.*", For: r.name})
}

func approvalOf(table string) api.ForgetTable {
	return api.ForgetTable{Pipeline: pipelineName, Table: table, Truncate: true}
}

func (w *world) readerNamed(name string) *reader {
	return *slicesx.Find(w.readers, func(r *reader) bool { return r.name == name })
}

func (w *world) operate(status *api.Status) {
	for _, r := range w.readers {
		// Without initial snapshots, the manual has a new consumer rebuilt by hand.
		if r.isRunning() && !r.loaded {
			r.loaded = !w.plan.loadsByHand() || w.rebuildReader(r)
		}

		isShown := slices.ContainsFunc(status.Consumers, func(c api.Consumer) bool { return c.Group == r.name })
		r.listed = r.listed || r.loaded && (isShown || r.kind == uncommitted)
	}

	seen := map[string]time.Time{}
	for i := range status.Conditions {
		c := &status.Conditions[i]
		id := c.ProblemIDs()[0]

		since, known := w.operator.seen[id]
		if known && time.Since(since) >= patience {
			w.followFix(status, c)
			known = false
		}
		if !known {
			since = time.Now()
		}
		seen[id] = since
	}
	w.operator.seen = seen
}

func (w *world) followFix(status *api.Status, c *api.Condition) {
	switch c.Kind {
	case condition.Expired:
		w.rebuildAfterLoss(status, w.readerNamed(c.Names[0]))
	case condition.Idle:
		w.skipMessageOfDroppedTable(status, w.readerNamed(c.Names[0]))
	case condition.DeadLetters:
		w.acceptNewNames(w.readerNamed(c.Names[0]))
		w.redrive(w.readerNamed(c.Names[0]))
	case condition.Fails:
		// With backfill: off, the manual leaves the recovery from lost WAL to the operator.
		if w.plan.backfill == backfill.Off && status.Pipelines[0].State == "stopped" {
			w.command("pipelines/"+pipelineName+"/recover", api.Recover{Pipeline: pipelineName, NewSlot: true, AcceptGap: true})
		}
	case condition.LostDelays:
		if len(w.emptied) == 0 && w.command("backfills", api.StartBackfill{Pipeline: pipelineName, Table: "*.*"}) {
			w.operator.rebuilds++
			w.command("acknowledge", api.Acknowledge{})
		}
	default:
		if !w.followRenames(c) {
			w.approveDeletes(status, c)
		}
	}
}

func (w *world) rebuildAfterLoss(status *api.Status, r *reader) {
	loss := slicesx.Find(status.ExpiredConsumers, func(c api.ExpiredConsumer) bool { return c.Group == r.name })
	if !r.isRunning() || time.Since(r.started) < patience {
		return // starting it is the first step of the fix
	}

	// Without offsets, only its loss shows that a reader wants the old topic of a renamed table.
	// After a swap, the pipeline may not have seen the new table yet.
	for _, table := range w.catalog.existing() {
		if !slices.Contains(loss.Topics, w.plan.topicOf(table)) || w.isPublishedToFirstTopic(status, table) {
			continue
		}

		if w.renames[table].to != "" {
			w.keepTopic(table)
		}
		return
	}

	w.judgeRequestForRebuild(r, loss)
	w.rebuildReader(r)
}

// skipMessageOfDroppedTable is 'kafkasync consumer skip', whose row "may stay stale".
func (w *world) skipMessageOfDroppedTable(status *api.Status, r *reader) {
	at := slicesx.Find(status.Consumers, func(c api.Consumer) bool { return c.Group == r.name }).Stalled
	if !r.isRunning() || time.Since(r.started) < patience || at == nil {
		return
	}

	if !slices.Contains(r.names, at.Table) && w.acceptNewNames(r) {
		return
	}

	w.judgeBlockedReader(r, at)

	// A Sync must reach the truncate by itself. A name that the table had left before gets none.
	table := firstNameOf(at.Table)
	hadLeftName := at.Table == table && w.renames[table].to != ""
	if r.kind == library && !hadLeftName || !w.catalog.wasDropped(table) {
		return
	}
	w.note("%s skips %+v", r.name, *at)

	r.stop(false)
	defer r.start()
	if g := w.Kafka.Topics.Group(r.name); g.Committed(at.Topic, at.Partition) <= at.Offset {
		report := g.CommittedMetadata(at.Topic, at.Partition)
		g.SetCommitted(rdkafka.Position{Topic: at.Topic, Partition: at.Partition, Offset: at.Offset + 1, Metadata: report})
	}
}

// approveDeletes runs the printed approvals, except for a table whose restore has failed.
func (w *world) approveDeletes(status *api.Status, c *api.Condition) {
	isPrinted := func(command api.Command) bool { return strings.Contains(c.Fix, command.CommandLine()) }

	for _, name := range append(allNames(), linesTable) {
		if isPrinted(approvalOf(name)) {
			w.forget(name)
		}

		approval := api.StartBackfill{Pipeline: pipelineName, Table: name}
		if isPrinted(approval) && w.emptied[firstNameOf(name)].IsZero() {
			w.operator.rebuilds++
			w.command("backfills", approval)
		}
	}

	if !strings.Contains(c.Fix, source.DeletesCommand) {
		return
	}
	for _, d := range status.WithheldDeletes {
		switch name := d.Tables[0]; {
		case d.Kind == api.DeletesOfSweep && c.Kind != condition.Warning && w.emptied[firstNameOf(name)].IsZero():
			w.operator.rebuilds++
			w.command("deletes", api.DecideDeletes{Approve: []string{d.ID}})
		case d.Kind == api.DeletesOfDrop && c.Kind == condition.Warning:
			w.forget(name)
		}
	}
}

// forget approves the truncate of a name, unless its table was only renamed.
func (w *world) forget(name string) {
	table := firstNameOf(name)
	command := approvalOf(name)
	command.Truncate = !w.catalog.exists(table)

	if w.command("tables/forget", command) && !command.Truncate && w.renames[table].to != "" {
		w.keepTopic(table)
	}
}

// announcesRepair reports whether the status says that work for the consumers is yet to come.
func announcesRepair(status *api.Status) bool {
	return slices.ContainsFunc(status.Gaps, func(g api.Gap) bool { return g.Closing }) ||
		slices.ContainsFunc(status.Backfills, func(b api.Backfill) bool { return b.Ended == nil }) ||
		len(status.Pipelines[0].Notes) > 0 // of a dropped table's truncate
}
