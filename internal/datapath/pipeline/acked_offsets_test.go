package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestTopicMonitor_NoticesLossIfNodeDiesWithBroker(t *testing.T) {
	for name, databaseIsDown := range map[string]bool{"the database runs": false, "the database is down too": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				isDown := false
				db := sourcetest.NewMemory(10, func(at sourcetest.HookPoint) error {
					if isDown && at == sourcetest.BeforeOpen {
						return errors.New("connection refused")
					}
					return nil
				})
				kafka := &sinktest.Memory{}
				r := &supervisedRun{cluster: newFakeCluster(noCrash)}
				node := &backgroundRun{cluster: r.cluster}

				start := func() {
					p, err := pipeline.New(pipeline.Config{
						Name: "shop", Source: db, Router: router{}, Carried: carried, Logger: discardLogger(),
						OpenSink: func(ctx context.Context) (sink.Sink, error) { return kafka.Open(ctx) },
					})
					if err != nil {
						t.Fatal(err)
					}
					node.run(t, p)
					wait.For(t.Context(), 5*time.Second)
				}

				start()
				db.Commit(insert(1))
				db.Commit(insert(2))
				wait.For(t.Context(), time.Second)

				r.cluster.grant() // fences the node, so that it stores nothing as it ends
				_, _ = node.stop()
				kafka.TruncateLog(sourcetest.Items, 1)

				isDown = databaseIsDown
				start()
				_, _ = node.stop()

				if gaps := r.gaps(); len(gaps) != 1 || !strings.Contains(gaps[0].Cause, "Kafka lost the newest messages") {
					t.Errorf("got the gaps %+v, want one for the lost message", gaps)
				}
			})
		})
	}
}

func TestCheckpoint_StoresOffsetsOnlyAfterMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := supervise(t, pipeline.Config{Carried: carried})
		writes := 0
		r.cluster.point = func(name string) error {
			if name == "UpdateTopics, after" {
				writes++
			}
			return nil
		}

		r.commit(t, insert(1), insert(2), insert(3))
		r.commit(t, sourcetest.Tx{})

		if writes != 1 {
			t.Errorf("got %d writes of offsets, want one for the checkpoint with messages", writes)
		}
	})
}

func TestTopicMonitor_NoticesLossThatFailedPublishHasFilledUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := supervise(t, pipeline.Config{Carried: carried, CheckTopicsEvery: time.Hour})
		r.commit(t, insert(1), insert(2))

		r.kafka.TruncateLog(sourcetest.Items, 1)
		r.commit(t, slices.Concat(insert(3), insert(4), insert(5)))

		if gaps := r.gaps(); len(gaps) != 1 {
			t.Errorf("got the gaps %+v, want one for the lost message", gaps)
		}
	})
}
