package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestUpgrade_ResumesFromDataDirectoryOfEveryRelease(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	for _, commit := range []string{
		"e6c76fc", "8f12fd7", touchesRelease, "445db8a8", "09dd229d", "188fdc30", "b5bfb3dd", "942d3f84",
		conditionlessRelease, lastRelease,
	} {
		t.Run(commit, func(t *testing.T) {
			url := devtest.Database(t)
			topic := devtest.Topic(t)
			brokers := devtest.Kafka(t).Brokers()

			execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)")
			pipeline := pipelineText("from_"+commit, url, fmt.Sprintf("- {match: public.products, topic: %s}", topic))
			if commit == "e6c76fc" { // it has no backfills
				pipeline = strings.Replace(pipeline, "\n  backfill: off", "", 1)
			}
			s := newSandbox(t, plainBuild, kafkaSection(brokers, 1), pipeline)

			for i, program := range []string{release(t, commit), s.binary} {
				s.binary = program
				n := s.start(t)
				n.awaitState(t, "streaming")
				execute(t, url, fmt.Sprintf("INSERT INTO products VALUES (%d)", 2*i+1))
				awaitDrained(t, url, "kafkasync_from_"+commit)
				n.kill(t)
				execute(t, url, fmt.Sprintf("INSERT INTO products VALUES (%d)", 2*i+2))
			}

			var got []string
			readTo(t, brokers, endOffsets(t, brokers, topic), func(r *kgo.Record) { got = append(got, string(r.Key)) })
			if want := []string{"1", "2", "3"}; !slices.Equal(got, want) {
				t.Errorf("got the rows %v, want %v: one each from before, during and after the upgrade", got, want)
			}
		})
	}
}

func TestUpgrade_EmbeddedStoresResumeAfterUpgradeAndDowngrade(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	old := release(t, lastRelease)
	current := w.sandbox.binary
	w.sandbox.binary = old

	w.load()
	w.checkEqualAfterStoreWait("the initial load")
	name := w.indexName()

	for round, program := range []string{current, old} {
		w.stop()
		w.db.exec(fmt.Sprintf("UPDATE products SET name = 'round %d' WHERE id = 1000", round))
		w.sandbox.binary = program
		index, app := w.writesDuring(func() {
			w.resume()
			w.checkEqualAfterStoreWait("the start of " + program)
		})
		if got := w.indexName(); got != name || index != 1 || app != 1 {
			t.Errorf("%s: got %d writes to %s and %d to the receiver, want one each, and the index %s",
				program, index, got, app, name)
		}
	}
}
