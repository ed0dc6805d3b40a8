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
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

type eventKind string

const (
	write         eventKind = "write"
	truncate      eventKind = "truncate"
	create        eventKind = "create"
	drop          eventKind = "drop"
	detach        eventKind = "detach"
	migrate       eventKind = "migrate"
	loseWAL       eventKind = "lose WAL"
	failRestore   eventKind = "fail restore"
	resend        eventKind = "resend"
	rebuild       eventKind = "rebuild"
	pause         eventKind = "pause"
	crash         eventKind = "crash"
	retention     eventKind = "retention"
	expireOffsets eventKind = "expire offsets"
	compact       eventKind = "compact"
	deleteTopic   eventKind = "delete topic"
	killLeader    eventKind = "kill leader"
)

// kindOfEvent describes a kind of event.
type kindOfEvent struct {
	kind   eventKind
	weight int
	fits   func(setup) bool
	// strike reports whether the event has had an effect. Its victim may be gone, or busy.
	strike func(*world, event) bool

	resends       int // how often it may cause each table to be sent again, for each reader
	losesMessages bool
}

func eventKinds() []kindOfEvent {
	always := func(setup) bool { return true }
	compacted := func(s setup) bool { return s.compacted }
	uncompacted := func(s setup) bool { return !s.compacted }

	return []kindOfEvent{
		{kind: write, weight: 8, fits: always, strike: (*world).write},
		{kind: truncate, weight: 1, fits: uncompacted, strike: (*world).truncate},
		{kind: create, weight: 1, fits: always, strike: (*world).create, resends: 1},
		{kind: drop, weight: 1, fits: uncompacted, strike: (*world).drop},
		{kind: detach, weight: 2, fits: always, strike: (*world).detach, resends: 1},
		{kind: migrate, weight: 1, fits: always, strike: (*world).migrate, resends: 1},
		{kind: loseWAL, weight: 1, fits: always, strike: (*world).loseWAL, resends: 1},
		{kind: failRestore, weight: 1, fits: always, strike: (*world).failRestore, resends: 2},

		{kind: resend, weight: 2, fits: always, strike: (*world).resend, resends: 1},
		{kind: rebuild, weight: 1, fits: always, strike: (*world).rebuild, resends: 1},

		{kind: pause, weight: 3, fits: always, strike: (*world).pause},
		{kind: crash, weight: 1, fits: always, strike: (*world).pause},

		{kind: retention, weight: 3, fits: uncompacted, strike: (*world).retention, resends: 1, losesMessages: true},
		{kind: expireOffsets, weight: 2, fits: always, strike: (*world).expireOffsets, resends: 1, losesMessages: true},
		{kind: compact, weight: 4, fits: compacted, strike: (*world).compact, losesMessages: true},
		{kind: deleteTopic, weight: 1, fits: always, strike: (*world).deleteTopic, resends: 2, losesMessages: true},

		{kind: killLeader, weight: 2, fits: always, strike: (*world).killLeader, resends: 1},
	}
}

func describe(kind eventKind) *kindOfEvent {
	return slicesx.Find(eventKinds(), func(k kindOfEvent) bool { return k.kind == kind })
}

func (w *world) strike(e event) {
	if describe(e.kind).strike(w, e) {
		w.struck[e.kind]++
		w.note("%s (lasts %s, table %s, reader %d)", e.kind, e.lasts, tableNames[e.table], e.reader)
	}
}

// tableOf returns the event's table, and whether the application uses that now.
func (w *world) tableOf(e event) (table string, inUse bool) {
	table = tableNames[e.table]
	return table, w.catalog.exists(table) && w.emptied[table].IsZero()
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
func (w *world) drop(e event) bool {
	table, inUse := w.tableOf(e)
	if !inUse || len(w.catalog.existing()) < firstTables {
		return false
	}

	w.catalog.setRows(table, nil)
	if e.choice%4 > 0 {
		w.after(2*catalogPollEvery+e.lasts/4, func() { w.command("tables/forget", approvalOf(table)) })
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

	w.catalog.alter(table, tx, source.GapPartition)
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

	w.catalog.alter(table, tx, source.GapColumns)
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

// failRestore leaves a table empty, with no trace in the log. Its rows return some minutes later.
func (w *world) failRestore(e event) bool {
	table, inUse := w.tableOf(e)
	if !inUse {
		return false
	}

	var restore sourcetest.Tx
	for _, id := range w.idsOf(table) {
		restore = append(restore, step(sourcetest.Insert, table, id, "restored"))
	}

	w.loseSlot()
	w.catalog.commit(table, sourcetest.Tx{step(sourcetest.Truncate, table, 0, "")}, false)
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
	return inUse && w.command("backfills", api.StartBackfill{Pipeline: pipelineName, Table: table})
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
	const idleFor = 2 * time.Minute
	e.lasts += idleFor + time.Second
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

// topicsInUse returns the topics of the tables that exist. The nodes watch no other topic.
func (w *world) topicsInUse() []string {
	return slices.Compact(slicesx.Map(w.catalog.existing(), w.plan.topicOf))
}

// retention deletes all but the newest messages, which delayers may still need.
func (w *world) retention(event) bool {
	for _, topic := range w.topicsInUse() {
		for p := range int32(sim.Partitions) {
			w.Kafka.Topics.DeleteRecordsBefore(topic, p, w.offsetAtAge(topic, p, w.plan.delay()+time.Minute))
		}
	}
	return true
}

// compact spares the last minute, which stands for the active segment.
//
// It also spares what a frozen reader has yet to read. That reader skips tombstones, so it would
// miss each delete whose message is compacted.
func (w *world) compact(event) bool {
	for _, topic := range w.plan.topics() {
		for p := range int32(sim.Partitions) {
			before := w.offsetAtAge(topic, p, time.Minute)
			for _, r := range slicesx.Filter(w.readers, func(r *reader) bool { return r.kind == frozen }) {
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
		w.createTopic(w.plan.topicOf(table))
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
