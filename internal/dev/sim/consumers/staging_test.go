package consumers

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// staging is a second installation with a copy of the config file: the same name and the same
// Kafka, but another database.
type staging struct {
	*sim.Cluster

	catalog *catalog
}

// copyConfig runs that installation for a while, and empties one of its tables meanwhile.
func (w *world) copyConfig(e event) bool {
	if w.staging == nil {
		s := w.plan.setup
		s.threeNodes = false

		w.staging = &staging{}
		w.staging.Cluster, w.staging.catalog = newInstallation(w.T, s)
		w.staging.Kafka = w.Kafka
	}

	s := w.staging
	if len(s.Running) > 0 {
		return false
	}

	const startUp = 15 * time.Second
	s.Start("a")
	w.after(startUp, func() {
		table := tableNames[e.table%firstTables]
		s.catalog.commit(table, append(sourcetest.Tx{step(sourcetest.Truncate, table, 0, "")}, s.catalog.inserts(table, 1)...), true)
	})

	w.after(2*startUp+e.lasts, func() {
		w.judgeStaging()
		if err := s.Stop("a"); err != nil {
			w.T.Error(err)
		}
	})
	return true
}

// judgeStaging wants the second installation to wait, and to have published nothing.
func (w *world) judgeStaging() {
	if p := w.staging.Status().Pipelines[0]; p.State != "stopped" {
		w.fail(harmless, "got the state %q in the second installation, want it to wait for an adoption", p.State)
	}

	records := w.Kafka.Records()
	if slices.ContainsFunc(records, func(m kafkasync.Message) bool { return m.Installation != records[0].Installation }) {
		w.fail(harmless, "got messages of two installations, want only those of the owner")
	}
}

func (s *staging) shutdown() {
	if s != nil {
		s.Shutdown()
	}
}
