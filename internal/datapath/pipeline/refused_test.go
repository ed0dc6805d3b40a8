package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// refuse returns a hook for sinktest.Memory.Before, which fails as the Kafka sink does.
func refuse(refused sink.RefusedError) func(context.Context, int, []kafkasync.Message) (int, error) {
	return func(_ context.Context, _ int, msgs []kafkasync.Message) (int, error) {
		for i := range msgs {
			if refused.Covers(&msgs[i]) {
				return i, &kafkasync.Fault{Class: kafkasync.Stop, What: "Kafka refuses a message", Err: &refused}
			}
		}
		return 0, nil
	}
}

// supervisedRun restarts a pipeline until it stops.
type supervisedRun struct {
	db      *sourcetest.Memory
	kafka   *sinktest.Memory
	cluster *fakeCluster
	stopped chan error
	runs    atomic.Int32
}

func supervise(t *testing.T, cfg pipeline.Config) *supervisedRun {
	t.Helper()
	r := &supervisedRun{
		db: sourcetest.NewMemory(10, nil), kafka: &sinktest.Memory{}, cluster: newFakeCluster(noCrash), stopped: make(chan error, 1),
	}

	cfg.Name, cfg.Source, cfg.Router, cfg.Logger = "shop", r.db, router{}, discardLogger()
	cfg.OpenSink = func(ctx context.Context) (sink.Sink, error) { return r.kafka.Open(ctx) }
	p, err := pipeline.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	go func() {
		for wait.For(t.Context(), time.Second) {
			r.runs.Add(1)
			if err := p.Run(t.Context(), r.cluster.grant()); kafkasync.ClassOf(err) == kafkasync.Stop {
				r.stopped <- err
				return
			}
		}
	}()
	r.commit(t)
	return r
}

func (r *supervisedRun) commit(t *testing.T, all ...sourcetest.Tx) {
	for _, tx := range all {
		r.db.Commit(tx)
	}
	wait.For(t.Context(), time.Minute)
	synctest.Wait()
}

func (r *supervisedRun) published() []string {
	return slicesx.SortedSet(slicesx.Map(r.kafka.Records(), func(m kafkasync.Message) string {
		return m.Table + " " + m.Op.String() + string(m.Key)
	}))
}

func (r *supervisedRun) gaps() []source.Gap {
	r.cluster.mu.Lock()
	defer r.cluster.mu.Unlock()
	return slicesx.Filter(r.cluster.gaps, func(g source.Gap) bool { return g.Kind != source.GapInitial })
}

const longID = 1_000_000_000

var (
	truncateItems = sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}}
	insertLine    = sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(longID, 1, "a line")}}
	errInvalid    = errors.New("invalid record")
)

func TestRefusedMessage_BecomesGapAndStopsNoOtherTable(t *testing.T) {
	const line = "order_lines c1000000000"

	for name, tt := range map[string]struct {
		refused sink.RefusedError
		want    []string
	}{
		"too large":          {sink.RefusedError{MinBytes: 20}, []string{"items c1", "items c2", "items t", line}},
		"a compacted topic":  {sink.RefusedError{Keyless: true}, []string{"items c1", "items c1000000000", "items c2", line}},
		"an invalid content": {sink.RefusedError{}, []string{line}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := supervise(t, pipeline.Config{SkipsOddRows: true})
				tt.refused.Topic, tt.refused.Err = sourcetest.Items, errInvalid
				r.kafka.Before = refuse(tt.refused)

				r.cluster.onCommits = func(at source.Position) {
					if at == r.db.EndPosition() && len(r.gaps()) == 0 {
						t.Error("got the checkpoint past the message, want the gap first")
					}
				}
				r.commit(t, insert(1), insert(longID), truncateItems, insert(2), insertLine)

				if got := r.published(); !slices.Equal(got, tt.want) {
					t.Fatalf("got the messages %q, want %q", got, tt.want)
				}
				if gaps := r.gaps(); len(gaps) != 1 || gaps[0].Table != sourcetest.Items || !gaps[0].Guarded() {
					t.Errorf("got the gaps %+v, want a guarded one of the refused message's table", gaps)
				}
			})
		})
	}
}

func TestRefusedMessage_EndsNoRunIfSinkRemainsUsable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := supervise(t, pipeline.Config{SkipsOddRows: true})
		r.kafka.Before = func(_ context.Context, _ int, msgs []kafkasync.Message) (int, error) {
			at := slices.IndexFunc(msgs, func(m kafkasync.Message) bool { return len(m.Key) > 2 })
			if at < 0 {
				return 0, nil
			}

			refused := &sink.RefusedError{Topic: msgs[at].Topic, MinBytes: len(msgs[at].Key) + len(msgs[at].Value), Err: errInvalid}
			return at, &sink.PartialError{Durable: at, Err: &kafkasync.Fault{Class: kafkasync.Stop, What: "too large", Err: refused}}
		}

		var descendingSizes sourcetest.Tx
		for i, id := 1, longID; id > 10; i, id = i+1, id/10 {
			descendingSizes = slices.Concat(descendingSizes, insert(int64(id)), insert(int64(i)))
		}
		r.commit(t, descendingSizes)

		keys := slicesx.Map(r.kafka.Records(), func(m kafkasync.Message) string { return string(m.Key) })
		if want := []string{"1", "2", "3", "4", "5", "6", "7", "8"}; !slices.Equal(keys, want) {
			t.Errorf("got the keys %q, want %q", keys, want)
		}
		if gaps, runs := r.gaps(), r.runs.Load(); len(gaps) != 1 || runs != 1 {
			t.Errorf("got the gaps %+v in %d runs, want one gap and one run", gaps, runs)
		}
	})
}

func TestRefusedMessage_IsTriedAgainAfterTheLimitWasRaised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := supervise(t, pipeline.Config{SkipsOddRows: true})
		r.kafka.Before = refuse(sink.RefusedError{Topic: sourcetest.Items, MinBytes: 20, Err: errInvalid})
		r.commit(t, insert(longID))

		r.kafka.Before = nil
		wait.For(t.Context(), 10*time.Minute)
		r.commit(t, insert(1))
		r.commit(t, insert(longID+1))

		if got, want := r.published(), []string{"items c1", "items c1000000001"}; !slices.Equal(got, want) {
			t.Errorf("got the messages %q, want %q", got, want)
		}
	})
}

func TestRefusedMessage_StopsPipelineWithoutAutomaticRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := supervise(t, pipeline.Config{})
		r.kafka.Before = refuse(sink.RefusedError{Topic: sourcetest.Items, Err: errInvalid})
		r.commit(t, insert(1))

		if len(r.stopped) == 0 || len(r.gaps()) > 0 {
			t.Errorf("got %d stops and the gaps %+v, want a stop and no gap", len(r.stopped), r.gaps())
		}
	})
}

func TestTruncate_BecomesUnguardedGapOnMixedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := supervise(t, pipeline.Config{IsTopicMixed: func(table string) bool { return table == sourcetest.Items }})
		truncateLines := sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Lines}}}
		r.commit(t, insert(1), truncateItems, truncateLines)

		if got, want := r.published(), []string{"items c1", "order_lines t"}; !slices.Equal(got, want) {
			t.Fatalf("got the messages %q, want %q", got, want)
		}
		if gaps := r.gaps(); len(gaps) != 1 || gaps[0].Table != sourcetest.Items || gaps[0].Guarded() || gaps[0].Routine() {
			t.Errorf("got the gaps %+v, want one of the items that is repaired at once, without the guard", gaps)
		}
	})
}
