package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestPipeline_RegistersDelayedTopicAgainOnlyIfItWasRecreated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTopicLossFixture(&crash{})
		publish := func(wantRegistrations int) {
			t.Helper()
			if err := w.run(t, func() { w.write(t, 5) }); !errors.Is(err, errDone) {
				t.Fatal(err)
			}
			if got := len(w.cluster.pairs); got != wantRegistrations {
				t.Fatalf("got %d registrations, want %d", got, wantRegistrations)
			}
		}

		publish(1)
		first := w.cluster.pairs[0]
		if first.Delay != time.Minute || first.ID == "" || !slices.Equal(first.Ends, []int64{0, 0}) {
			t.Errorf("got %+v, want the topic's ID and its end offsets before the first message", first)
		}

		publish(1)
		w.kafka.DropTopic(sourcetest.Items)
		publish(2)
		if id := w.cluster.pairs[1].ID; id == "" || id == first.ID {
			t.Errorf("got the ID %q, want that of the new topic", id)
		}
	})
}

func TestPipeline_PublishesNothingIfRegisteringTopicInRaftFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := sourcetest.NewMemory(10, nil)
		topics := &sinktest.Memory{}
		errQuorum := errors.New("no quorum")

		cluster := newFakeCluster(func(name string) error {
			if name == "Use, before" {
				return errQuorum
			}
			return nil
		})

		p := newPipeline(t, db, func(ctx context.Context) (sink.Sink, error) { return topics.Open(ctx) })
		ended := make(chan error, 1)
		go func() { ended <- p.Run(t.Context(), cluster.grant()) }()
		synctest.Wait()

		db.Commit(insert(1))
		if err := <-ended; !errors.Is(err, errQuorum) {
			t.Errorf("got the error %v, want %v", err, errQuorum)
		}
		if got := topics.Records(); len(got) > 0 {
			t.Errorf("got %d records, want none", len(got))
		}
	})
}
