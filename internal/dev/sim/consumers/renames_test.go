package consumers

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The bits of a rename's choice.
const (
	leavesView = 1 << iota
	dropsView  // when the event ends
	losesRule  // only the old name has a rule
	isPrepared // the readers accept both names beforehand
	keepsTopic // the operator prefers that to moving the readers
)

// renamed is what the operator knows of a table's rename.
type renamed struct {
	to     string
	choice uint64
}

// rename renames a table once. The readers' queries follow at once, as part of the application.
func (w *world) rename(e event) bool {
	table, inUse := w.tableOf(e)
	if _, isRenamed := w.renames[table]; !inUse || isRenamed {
		return false
	}

	// The nodes cannot know the first name of a table that is renamed right after its creation.
	isPublished := func(m kafkasync.Message) bool { return m.Table == table }
	if e.table >= firstTables && !slices.ContainsFunc(w.Kafka.Records(), isPublished) {
		return false
	}

	to := movedName(table)
	if e.choice&losesRule != 0 {
		to = unmatchedName(table)
	}
	w.renames[table] = renamed{to, e.choice}

	if e.choice&isPrepared != 0 {
		w.deploy(to, "")
	}

	w.catalog.rename(table, to, e.choice&leavesView != 0)
	if e.choice&dropsView != 0 {
		w.after(e.lasts, func() { w.catalog.names.dropView(table) })
	}
	return true
}

// swap replaces a table by a copy that has other rows. In half of the cases, the name is vacant
// for a while.
func (w *world) swap(e event) bool {
	table, inUse := w.tableOf(e)
	ids := w.idsOf(table)
	if _, isRenamed := w.renames[table]; !inUse || isRenamed || len(ids) < 4 {
		return false
	}

	finish := func() {
		w.unlogged[rowKey{table, ids[1]}] = true
		w.catalog.replace(table, append(w.catalog.inserts(table, 1),
			step(sourcetest.Update, table, ids[0], fmt.Sprint("copy ", w.catalog.changes)),
			step(sourcetest.Delete, table, ids[1], "")))
	}

	w.catalog.names.drop(oldCopyStorage)
	w.catalog.rename(table, oldCopyName(table), false)
	if e.choice%2 == 0 {
		finish()
	} else {
		w.after(min(e.lasts, 8*catalogPollEvery), finish)
	}
	return true
}

// refuseTopics denies the topics that have no message yet, and sometimes that of a table too.
func (w *world) refuseTopics(e event) bool {
	if len(w.refused) > 0 {
		return false
	}

	written := slicesx.Set(slicesx.Map(w.Kafka.Records(), func(m kafkasync.Message) string { return m.Topic }))
	w.refused = slicesx.WithoutFunc(w.plan.allTopics(), func(topic string) bool { return written[topic] })
	onlyNewTopics := e.choice%4 > 0 && len(w.refused) > 0
	if !onlyNewTopics {
		w.refused = slicesx.AppendNew(w.refused, w.topicOf(tableNames[e.table]))
	}

	for _, topic := range w.refused {
		w.Kafka.RefuseTopic(topic, &kafkasync.Fault{Class: kafkasync.Wait, Kind: faultkind.TopicDenied, What: refusal + topic})
	}

	w.after(e.lasts, func() {
		if onlyNewTopics {
			w.judgeRefusal()
		}

		for _, topic := range w.refused {
			w.Kafka.RefuseTopic(topic, nil)
		}
		w.refused = nil
	})
	return true
}

const refusal = "Kafka denies the topic "

// judgeRefusal objects to a pipeline that waits for a topic which it has never written, unless the
// config file declines the repair. A deleted topic only looks new.
func (w *world) judgeRefusal() {
	if len(w.Running) == 0 || w.plan.loadsByHand() || w.struck[deleteTopic] > 0 {
		return
	}

	if p := w.Status().Pipelines[0]; p.State == "waiting" && strings.Contains(p.Error, refusal) {
		w.fail(harmless, "got a pipeline that waits with %q, want the other tables to flow", p.Error)
	}
}

// topicOfName returns the topic that the current config file gives to a name.
func (w *world) topicOfName(name string) string {
	if table := firstNameOf(name); w.operator.newRules[table] == name {
		return w.plan.topicOf(table)
	}
	return w.plan.topicOf(name)
}

// topicOf returns the topic of a table's current name, or of its former one if that has the rule.
func (w *world) topicOf(table string) string { return w.topicOfName(w.catalog.names.nameOf(table)) }

func (w *world) isPublishedToFirstTopic(status *api.Status, table string) bool {
	return slices.ContainsFunc(namesOf(table), func(name string) bool {
		return slices.Contains(status.Pipelines[0].Tables, name) && w.topicOfName(name) == w.plan.topicOf(table)
	})
}

// followRenames does what a problem asks for if that tells of a rename, and reports whether it does.
func (w *world) followRenames(c *api.Condition) bool {
	for _, table := range tableNames {
		r, isRenamed := w.renames[table]
		if !isRenamed || !w.catalog.exists(table) {
			continue
		}

		// If a swap has just preceded the rename, the nodes know only where the old copy has gone.
		if strings.Contains(c.Fix, source.MatchOf(oldCopyName(table))) {
			w.keepTopic(table)
			w.forget(table)
			return true
		}
		if !strings.Contains(c.Fix, source.MatchOf(r.to)) {
			continue
		}

		if strings.Contains(c.Fix, "to move the consumers") && r.choice&keepsTopic == 0 {
			w.deploy(r.to, w.plan.topicOf(r.to))
		} else {
			w.keepTopic(table)
		}
		return true
	}
	return false
}

// keepTopic deploys readers that accept a table's new name, and gives that name the old rule.
func (w *world) keepTopic(table string) {
	to := w.renames[table].to
	if w.operator.newRules[table] == to || len(w.Running) < len(w.plan.nodes()) {
		return
	}
	w.deploy(to, "")

	before := w.plan.pipelineKeys(w.operator.newRules)
	w.operator.newRules[table] = to
	w.Config = strings.Replace(w.Config, before, w.plan.pipelineKeys(w.operator.newRules), 1)
	w.note("the rule of %s now matches %s", table, to)

	for _, id := range w.plan.nodes() {
		if err := w.Stop(id); err != nil {
			w.T.Error(err)
		}
	}
	w.Start(w.plan.nodes()...)
	sim.Sleep(30 * time.Second) // for the election
}

// deploy has all readers accept another name, and read another topic unless that is "".
func (w *world) deploy(name, topic string) {
	for _, r := range w.readers {
		if slices.Contains(r.names, name) && (topic == "" || slices.Contains(r.topics, topic)) {
			continue
		}

		wasRunning := r.isRunning()
		if wasRunning {
			r.stop(false)
		}

		w.note("%s accepts %s, and reads %q", r.name, name, topic)
		r.names = slicesx.AppendNew(r.names, name)
		if topic != "" {
			r.topics = slicesx.AppendNew(r.topics, topic)
			r.loaded = false // it is a new consumer there
		}

		if wasRunning {
			r.start()
		}
	}
}

// acceptNewNames deploys the readers after one has failed on a name that it does not know. It
// reports whether there is such a name.
func (w *world) acceptNewNames(r *reader) (hasDeployed bool) {
	for _, table := range tableNames {
		if to := w.renames[table].to; to != "" && !slices.Contains(r.names, to) {
			w.deploy(to, "")
			hasDeployed = true
		}
	}
	return hasDeployed
}
