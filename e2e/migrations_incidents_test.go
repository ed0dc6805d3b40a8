package e2e_test

import (
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/consumer"
)

// reshapingKinds leave a table that only harmless migrations may follow.
func reshapingKinds() []migrationKind {
	hasPartInKey := func(m *tableModel) bool { return len(m.key) == 2 && m.rule.codeKey == "" }

	return []migrationKind{
		{
			name:     "purge most rows and change the rest",
			fits:     when(isPlain),
			resend:   needed,
			noWrites: true,
			statements: func(m *tableModel) []string {
				purge := fmt.Sprintf("DELETE FROM %s WHERE code > %d", m.name, m.codes[rowsPerPart-1])
				return []string{purge, toggleTimeZone(m)}
			},
		},
		{
			name:   "let a table with rows inherit",
			fits:   when(onPostgres, isPlain, hasPartInKey),
			resend: allowed, // if it is written before it is captured
			statements: func(m *tableModel) []string {
				part := m.next()
				m.parts = append(m.parts, part)

				child := m.partition(part)
				return []string{
					fmt.Sprintf("CREATE TABLE %s (PRIMARY KEY (%s)) INHERITS (%s)", child, strings.Join(m.key, ", "), m.name),
					m.fill(child, part),
				}
			},
		},
	}
}

// lateConsumer replaces the consumer by a new group with empty copies, once the topic's retention
// has deleted all messages.
func lateConsumer() migrationOutage {
	return migrationOutage{"a late consumer", func(w *migrationFixture) func() {
		w.consumer.stop()

		return func() {
			partitions, err := consumer.Lag(w.t.Context(), w.consumerConfig)
			must(w.t, err)
			deleteAllRecords(w.t, w.brokers, partitions)
			w.cluster.leader(w.t)
			w.cluster.anyNode().mustRun(w.t, "consumer", "forget", w.consumerConfig.Name)

			for _, table := range w.allTables() {
				clear(table.copy.rows)
			}

			w.consumerConfig.Name += "-late"
			w.resendsAll = true
			w.startConsumer()
		}
	}}
}

// powerFailureOf lets a broker lose messages that it has acknowledged, and that the consumer has
// not read. The nodes die with it.
func powerFailureOf(broker *restorableKafka) migrationOutage {
	return migrationOutage{"a power failure", func(w *migrationFixture) func() {
		w.consumer.stop()
		broker.restart(w.t, func() { broker.snapshot(w.t, "synced") })

		return func() {
			marker := w.markers[0]
			w.migrate(marker, []string{marker.fill(marker.name, marker.parts...)})
			awaitDrained(w.t, w.db.adminURL, "kafkasync_"+w.db.name)

			for _, id := range nodeIDs {
				w.cluster.kill(w.t, id)
			}
			broker.restart(w.t, func() { broker.restore(w.t, "synced") })

			w.cluster.start(w.t, nodeIDs...)
			w.resendsAll = true
			w.startConsumer()
		}
	}}
}

// oversizedKey gives another table a row whose message Kafka refuses. The key fits Postgres's
// index, because it compresses.
func oversizedKey() migrationOutage {
	return migrationOutage{"an oversized key", func(w *migrationFixture) func() {
		run := func(sql string) {
			_, err := w.migrator(sql)
			must(w.t, err)
		}

		run("CREATE TABLE tags (name text PRIMARY KEY); INSERT INTO tags VALUES ('short')")
		w.awaitTable("public.tags", func(pending string) bool { return pending == "" })

		run("INSERT INTO tags VALUES (repeat(chr(1), 200000))")
		w.awaitTable("public.tags", func(pending string) bool { return pending != "" })

		return func() { run("DELETE FROM tags WHERE name <> 'short'") }
	}}
}

// refuseTopicOfNewTable adds a table whose topic differs from an existing one only by _ for a dot,
// which Kafka does not allow.
func refuseTopicOfNewTable(w *migrationFixture) (end func()) {
	name := fmt.Sprint("refused", w.round)
	table := w.db.schema + "." + name

	colliding := w.consumerConfig.Topics[0] + "." + name
	createTopic(w.t, w.brokers, colliding)

	_, err := w.migrator(fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY); INSERT INTO %[1]s VALUES (1)", name))
	must(w.t, err)
	w.awaitTable(table, func(pending string) bool { return strings.HasPrefix(pending, "the ") }) // a gap, or its backfill

	return func() {
		w.awaitInspection() // the other tables flow meanwhile
		deleteTopic(w.t, w.brokers, colliding)
		w.awaitTable(table, func(pending string) bool { return pending == "" })
	}
}

// awaitTable waits until the work that is pending for a table satisfies a condition.
func (f *migrationFixture) awaitTable(table string, isAwaited func(pending string) bool) {
	eventually(f.t, settleLimit, func() string {
		status, err := f.status()
		if err != nil {
			return err.Error()
		}

		if pending := status.pendingWork(table); !isAwaited(pending) {
			return fmt.Sprintf("%s: got the pending work %q, want it to change", table, pending)
		}
		return ""
	})
}
