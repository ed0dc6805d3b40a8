package consumers

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

type eventKind string

const (
	write         eventKind = "write"
	lateCommit    eventKind = "late commit"
	truncate      eventKind = "truncate"
	create        eventKind = "create"
	drop          eventKind = "drop"
	rename        eventKind = "rename"
	swap          eventKind = "swap"
	detach        eventKind = "detach"
	migrate       eventKind = "migrate"
	loseWAL       eventKind = "lose WAL"
	failRestore   eventKind = "fail restore"
	touch         eventKind = "touch"
	touchAll      eventKind = "touch all"
	poison        eventKind = "poison"
	copyConfig    eventKind = "copy config"
	resend        eventKind = "resend"
	rebuild       eventKind = "rebuild"
	pause         eventKind = "pause"
	crash         eventKind = "crash"
	retention     eventKind = "retention"
	expireOffsets eventKind = "expire offsets"
	compact       eventKind = "compact"
	deleteTopic   eventKind = "delete topic"
	refuseTopics  eventKind = "refuse topics"
	killLeader    eventKind = "kill leader"
)

// stage is the part of an episode in which a kind of event occurs.
type stage int

const (
	burst     stage = iota
	departure       // of a reader
	cleanup         // of old messages
)

// kindOfEvent describes a kind of event.
type kindOfEvent struct {
	kind    eventKind
	stage   stage
	percent int // of the seeds that it fits, how many enable it
	fits    func(setup) bool
	// strike reports whether the event has had an effect. Its victim may be gone, or busy.
	strike func(*world, event) bool

	resends       int // how often it may cause each table to be sent again, for each reader
	losesMessages bool
}

func eventKinds() []kindOfEvent {
	always := func(setup) bool { return true }
	compacted := func(s setup) bool { return s.compacted }
	uncompacted := func(s setup) bool { return !s.compacted }
	delayed := func(s setup) bool { return s.delayed }
	touched := func(s setup) bool { return s.touch != "" }

	return []kindOfEvent{
		{kind: write, percent: 100, fits: always, strike: (*world).write},
		{kind: lateCommit, percent: 30, fits: delayed, strike: (*world).lateCommit},
		{kind: truncate, percent: 10, fits: uncompacted, strike: (*world).truncate},
		{kind: create, percent: 15, fits: always, strike: (*world).create, resends: 1},
		{kind: drop, percent: 25, fits: uncompacted, strike: (*world).drop},
		{kind: rename, percent: 25, fits: always, strike: (*world).rename, resends: 3},
		{kind: swap, percent: 15, fits: always, strike: (*world).swap, resends: 2},
		{kind: detach, percent: 25, fits: always, strike: (*world).detach, resends: 1},
		{kind: migrate, percent: 15, fits: always, strike: (*world).migrate, resends: 1},
		{kind: loseWAL, percent: 10, fits: always, strike: (*world).loseWAL, resends: 1},
		{kind: failRestore, percent: 15, fits: always, strike: (*world).failRestore, resends: 2},

		{kind: touch, percent: 90, fits: touched, strike: (*world).touch},
		{kind: touchAll, percent: 40, fits: touched, strike: (*world).touchAll, resends: 1},

		{kind: resend, percent: 25, fits: always, strike: (*world).resend, resends: 1},
		{kind: rebuild, percent: 25, fits: always, strike: (*world).rebuild, resends: 1},

		{kind: poison, percent: 15, fits: always, strike: (*world).poison},
		{kind: pause, stage: departure, percent: 25, fits: always, strike: (*world).pause},
		{kind: crash, stage: departure, percent: 10, fits: always, strike: (*world).pause},

		{kind: retention, stage: cleanup, percent: 35, fits: uncompacted, strike: (*world).retention, resends: 1, losesMessages: true},
		{kind: compact, stage: cleanup, percent: 70, fits: compacted, strike: (*world).compact, losesMessages: true},
		{kind: expireOffsets, stage: departure, percent: 15, fits: always, strike: (*world).expireOffsets, resends: 1, losesMessages: true},
		{kind: deleteTopic, percent: 10, fits: always, strike: (*world).deleteTopic, resends: 2, losesMessages: true},
		{kind: refuseTopics, percent: 15, fits: always, strike: (*world).refuseTopics, resends: 1},

		{kind: killLeader, percent: 25, fits: always, strike: (*world).killLeader, resends: 1},
		{kind: copyConfig, percent: 5, fits: always, strike: (*world).copyConfig},
	}
}

func describe(kind eventKind) *kindOfEvent {
	return slicesx.Find(slices.Concat(eventKinds(), notifierEventKinds(), backlogEventKinds()), func(k kindOfEvent) bool { return k.kind == kind })
}

func (w *world) strike(e event) {
	if describe(e.kind).strike(w, e) {
		w.struck[e.kind]++
		w.noteCause(e)
		w.note("%s (lasts %s, table %s, reader %d)", e.kind, e.lasts, tableNames[e.table], e.reader)
	}
}

// tableOf returns the event's table, and whether the application can change that now.
func (w *world) tableOf(e event) (table string, inUse bool) {
	table = tableNames[e.table]
	return table, w.catalog.exists(table) && w.emptied[table].IsZero() && !w.catalog.isLocked(table) && !w.catalog.isVacant(table)
}

func (w *world) idsOf(table string) []int64 { return slices.Sorted(maps.Keys(w.catalog.rowsOf(table))) }

// write changes a few rows within seconds. More would overwrite the rows that a fault has left
// stale.
func (w *world) write(e event) bool {
	random := rand.New(rand.NewPCG(e.choice, 0))
	for i := range 4 {
		w.after(time.Duration(i)*700*time.Millisecond, func() { w.changeRow(e, random) })
	}

	_, inUse := w.tableOf(e)
	return inUse
}

func (w *world) changeRow(e event, random *rand.Rand) {
	table, inUse := w.tableOf(e)
	if !inUse {
		return
	}

	ids := w.idsOf(table)
	switch kind := random.IntN(4); {
	case kind == 0 || len(ids) == 0:
		w.catalog.commit(table, w.catalog.inserts(table, 1), true)
	case kind == 1:
		w.catalog.commit(table, sourcetest.Tx{step(sourcetest.Delete, table, ids[random.IntN(len(ids))], "")}, true)
	default:
		// A sweep has the key of the first row, so that one changes often.
		id := ids[max(0, random.IntN(len(ids)+3)-3)]
		w.catalog.commit(table, sourcetest.Tx{step(sourcetest.Update, table, id, fmt.Sprint("change ", w.catalog.changes))}, true)
	}
}

// lateCommit is in the log at once, but visible only when the synchronous standby is back. Without
// a delay, nothing would repair a consumer's read after a short outage.
func (w *world) lateCommit(e event) bool {
	table, inUse := w.tableOf(e)
	ids := w.idsOf(table)
	if !inUse || len(ids) < 2 {
		return false
	}

	tx := append(w.catalog.inserts(table, 1),
		step(sourcetest.Update, table, ids[0], fmt.Sprint("late ", w.catalog.changes)),
		step(sourcetest.Delete, table, ids[1], ""))
	w.after(e.lasts, w.catalog.commitInvisibly(table, tx))
	return true
}

func (w *world) truncate(e event) bool {
	table, inUse := w.tableOf(e)
	if inUse {
		w.catalog.commit(table, append(sourcetest.Tx{step(sourcetest.Truncate, table, 0, "")}, w.catalog.inserts(table, firstRows)...), true)
	}
	return inUse
}

// create adds a table whose first rows predate its capture.
func (w *world) create(event) bool {
	table := tableNames[firstTables]
	if w.catalog.exists(table) || w.catalog.wasDropped(table) {
		return false
	}

	w.catalog.commit(table, w.catalog.inserts(table, firstRows), false)
	return true
}

// drop drops a table. Mostly, whoever did that has the truncate sent before the hour has passed.
//
// It spares a table that the config file names. The status would ask for an edit of that file,
// which the operator cannot make.
func (w *world) drop(e event) bool {
	table, inUse := w.tableOf(e)
	isNamed := w.plan.namedTables && e.table < firstTables || w.plan.touch != "" && table == touchedTable
	if !inUse || isNamed || w.operator.newRules[table] != "" || len(w.catalog.existing()) < firstTables {
		return false
	}

	name := w.catalog.names.nameOf(table)
	w.catalog.setRows(table, nil)
	if e.choice%16 > 0 {
		w.after(2*catalogPollEvery+e.lasts/4, func() { w.command("tables/forget", approvalOf(name)) })
	}
	return true
}

func (w *world) detach(e event) bool {
	table, inUse := w.tableOf(e)
	ids := w.idsOf(table)
	if !inUse || len(ids) < 4 {
		return false
	}

	var tx sourcetest.Tx
	for _, id := range ids[:2] {
		tx = append(tx, step(sourcetest.Delete, table, id, ""))
		w.unlogged[rowKey{table, id}] = true
	}

	w.catalog.alter(table, tx, sourcetest.RemovePartition())
	return true
}

// migrate rewrites a column.
func (w *world) migrate(e event) bool {
	table, inUse := w.tableOf(e)
	if !inUse {
		return false
	}

	var tx sourcetest.Tx
	for _, id := range w.idsOf(table) {
		tx = append(tx, step(sourcetest.Update, table, id, fmt.Sprint("migration ", w.catalog.changes)))
	}

	w.catalog.alter(table, tx, sourcetest.RewriteColumn())
	return true
}

// touch changes the lines of two documents, so that the log has no change of their own rows.
func (w *world) touch(e event) bool {
	e.table = slices.Index(tableNames, touchedTable)
	table, inUse := w.tableOf(e)
	ids := w.idsOf(table)
	if !inUse || len(ids) == 0 {
		return false
	}

	touched := []int64{ids[0], ids[e.choice%uint64(len(ids))]}
	w.catalog.changeDocuments(touched)
	for _, id := range touched {
		kind := []sourcetest.Kind{sourcetest.Insert, sourcetest.Update, sourcetest.Delete}[e.choice%3]
		w.DB.Commit(sourcetest.Tx{{Kind: kind, Row: sourcetest.Row{Table: linesTable, Key: []int64{id, 1}, Text: "a note"}}})
	}
	return true
}

// touchAll changes all lines, by a truncate or a migration.
func (w *world) touchAll(e event) bool {
	e.table = slices.Index(tableNames, touchedTable)
	table, inUse := w.tableOf(e)
	if !inUse {
		return false
	}

	w.catalog.changeDocuments(w.idsOf(table))
	if e.choice%2 == 0 {
		w.DB.Commit(sourcetest.Tx{step(sourcetest.Truncate, linesTable, 0, "")})
	} else {
		w.catalog.alter(linesTable, nil, sourcetest.RewriteColumn())
	}
	return true
}

// loseSlot also moves the end of the log, as a server does without any change of a row.
func (w *world) loseSlot() {
	w.DB.LoseSlot()
	w.DB.Commit(nil)
}

// loseWAL drops the slot. The pipeline misses these changes, and those until its recovery.
func (w *world) loseWAL(e event) bool {
	w.loseSlot()
	w.write(e)
	return true
}

// failRestore leaves a table with no row or with one, and with no trace in the log. The other rows
// return some minutes later.
func (w *world) failRestore(e event) bool {
	table, inUse := w.tableOf(e)
	if !inUse {
		return false
	}

	var restore sourcetest.Tx
	for _, id := range w.idsOf(table) {
		restore = append(restore, step(sourcetest.Insert, table, id, "restored"))
	}

	// The guard knows the size of a new table only after its first backfill.
	failed := sourcetest.Tx{step(sourcetest.Truncate, table, 0, "")}
	if e.choice%2 == 1 && e.table < firstTables && w.renames[table].to == "" && len(restore) > firstRows/2 {
		failed, restore = append(failed, restore[0]), restore[1:]
	}

	w.loseSlot()
	w.catalog.commit(table, failed, false)
	w.emptied[table] = time.Now()

	w.after(2*time.Minute+e.lasts, func() {
		w.judgeFailedRestore(table)
		delete(w.emptied, table)
		w.catalog.commit(table, restore, true)
	})
	return true
}

// resend is a backfill that nothing has asked for. It would approve the deletes of a failed
// restore.
func (w *world) resend(e event) bool {
	table, inUse := w.tableOf(e)
	start := api.StartBackfill{Pipeline: pipelineName, Table: w.catalog.names.nameOf(table)}
	return (inUse || w.catalog.isLocked(table)) && w.command("backfills", start)
}

func (w *world) rebuild(e event) bool {
	r := w.readers[e.reader]
	return r.listed && w.rebuildReader(r)
}

// pause stops a reader for a while. A crash leaves its last offsets uncommitted.
func (w *world) pause(e event) bool {
	r := w.readers[e.reader]
	if !r.isRunning() || !r.listed {
		return false
	}

	r.stop(e.kind == crash)
	w.after(e.lasts, r.start)
	return true
}

// expireOffsets stops a reader for long enough to lose its offsets.
func (w *world) expireOffsets(e event) bool {
	idleFor := 2 * time.Minute
	if w.readers[e.reader].kind == assigning { // it counts as running for ten minutes after a commit
		idleFor += 10 * time.Minute
	}

	e.lasts = max(e.lasts, idleFor+time.Second)
	if !w.pause(e) {
		return false
	}

	w.after(idleFor, w.Kafka.Topics.Group(w.readers[e.reader].name).ExpireOffsets)
	return true
}

// offsetAtAge returns the offset after a partition's records of at least an age.
func (w *world) offsetAtAge(topic string, partition int32, age time.Duration) (offset int64) {
	for _, r := range w.Kafka.Topics.PartitionRecords(topic, partition) {
		if time.Since(r.Real) >= age {
			offset = r.Offset + 1
		}
	}
	return offset
}

// sparedAge stands for the active segment, which Kafka does not clean up.
const sparedAge = time.Minute

// retention deletes all but the newest messages, which delayers may still need.
//
// It spares a topic that a frozen reader has never read. Nothing shows that such a group wants the
// topic, so the manual has it rebuilt by hand.
func (w *world) retention(event) bool {
	for _, topic := range w.plan.allTopics() {
		if slices.ContainsFunc(w.readers, func(r *reader) bool { return r.kind != library && !r.hasRead(topic) }) {
			continue
		}

		for p := range int32(sim.Partitions) {
			w.Kafka.Topics.DeleteRecordsBefore(topic, p, w.offsetAtAge(topic, p, w.plan.delay()+sparedAge))
		}
	}
	return true
}

// compact spares what a frozen reader has yet to read. That reader skips tombstones, so it would
// miss each delete whose message is compacted.
func (w *world) compact(event) bool {
	for _, topic := range w.plan.allTopics() {
		for p := range int32(sim.Partitions) {
			before := w.offsetAtAge(topic, p, sparedAge)
			for _, r := range slicesx.Filter(w.readers, func(r *reader) bool { return r.kind != library }) {
				before = min(before, w.Kafka.Topics.Group(r.name).Committed(topic, p))
			}
			w.Kafka.Topics.Compact(topic, p, before)
		}
	}
	return true
}

func (w *world) deleteTopic(e event) bool {
	table, inUse := w.tableOf(e)
	if inUse {
		w.createTopic(w.topicOf(table))
	}
	return inUse
}

func (w *world) killLeader(e event) bool {
	if len(w.Running) < len(w.plan.nodes()) {
		return false
	}
	leader := w.Status().Cluster.Leader
	if leader == "" {
		return false
	}

	w.Kill(leader)
	w.after(e.lasts/2, func() { w.Revive(leader) })
	return true
}
