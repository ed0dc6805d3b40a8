package e2e_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestUpgrade_ResumesFromDataDirectory(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	url := devtest.Database(t)
	topic := devtest.Topic(t)
	brokers := devtest.Kafka(t).Brokers()

	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)")
	pipeline := pipelineText("upgraded", url, fmt.Sprintf("- {match: public.products, topic: %s}", topic))
	s := newSandbox(t, plainBuild, kafkaSection(brokers, 1), pipeline)

	for i, program := range []string{release(t, lastRelease), s.binary} {
		s.binary = program
		n := s.start(t)
		n.awaitState(t, "streaming")
		execute(t, url, fmt.Sprintf("INSERT INTO products VALUES (%d)", 2*i+1))
		awaitDrained(t, url, "kafkasync_upgraded")
		n.kill(t)
		execute(t, url, fmt.Sprintf("INSERT INTO products VALUES (%d)", 2*i+2))
	}

	var got []string
	readTo(t, brokers, endOffsets(t, brokers, topic), func(r *kgo.Record) { got = append(got, string(r.Key)) })
	if want := []string{"1", "2", "3"}; !slices.Equal(got, want) {
		t.Errorf("got the rows %v, want %v: one each from before, during and after the upgrade", got, want)
	}
}

func TestUpgrade_EmbeddedStoresResumeAfterCleanStop(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	old := release(t, lastRelease)
	current := w.sandbox.binary
	w.sandbox.binary = old

	w.load()
	w.checkEqualAfterStoreWait("the initial load")
	name := w.indexName()

	w.stop()
	w.db.exec("UPDATE products SET name = 'meanwhile' WHERE id = 1000")
	w.sandbox.binary = current
	index, app := w.writesDuring(func() {
		w.resume()
		w.checkEqualAfterStoreWait("the upgrade")
	})

	if got := w.indexName(); got != name || index != 1 || app != 1 {
		t.Errorf("got %d writes to %s and %d to the receiver, want one each, and the index %s", index, got, app, name)
	}
}
