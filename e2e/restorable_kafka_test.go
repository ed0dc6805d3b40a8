package e2e_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// restorableKafka is a broker whose data can be restored from an earlier snapshot.
type restorableKafka struct {
	kafka  *devstack.Kafka
	dir    string // of the server
	copies string
}

func startRestorableKafka(t *testing.T) *restorableKafka {
	devtest.InstallComponents(t, devstack.ComponentKafka)
	k := &restorableKafka{dir: t.TempDir(), copies: t.TempDir()}

	var err error
	k.kafka, err = devstack.StartKafka(t.Context(), devstack.KafkaConfig{Dir: k.dir})
	must(t, err)
	t.Cleanup(func() { noError(t, k.kafka.Close()) })

	return k
}

// restart stops the broker, calls between, and starts the broker.
func (k *restorableKafka) restart(t *testing.T, between func()) {
	t.Helper()
	if err := k.kafka.Stop(); err != nil {
		t.Fatal(err)
	}
	between()
	if err := k.kafka.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// snapshot copies the broker's data directory, for restore.
func (k *restorableKafka) snapshot(t *testing.T, name string) {
	t.Helper()
	if err := os.CopyFS(filepath.Join(k.copies, name), os.DirFS(filepath.Join(k.dir, "data"))); err != nil {
		t.Fatal(err)
	}
}

func (k *restorableKafka) restore(t *testing.T, name string) {
	t.Helper()
	data := filepath.Join(k.dir, "data")
	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(data, os.DirFS(filepath.Join(k.copies, name))); err != nil {
		t.Fatal(err)
	}
}
