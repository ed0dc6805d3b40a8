package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestRun_ReadsOneBatchAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newBlockingSink()
		read := 0
		db := sourcetest.NewMemory(1, func(p sourcetest.HookPoint) error {
			if p == sourcetest.AfterNext {
				read++ // one goroutine counts, and the test reads only while that is idle
			}
			return nil
		})
		r := &backgroundRun{db: db, cluster: newFakeCluster(noCrash)}
		r.run(t, newPipeline(t, db, sinkFunc(h.publish).open))
		synctest.Wait()

		for id := range int64(5) {
			db.Commit(insert(id))
		}
		synctest.Wait()
		if keys := h.keys(); read != 2 || !slices.Equal(keys, []string{"0"}) {
			t.Fatalf("with a publish in flight: got %d batches read and %q published, want 2 and one", read, keys)
		}

		h.release <- nil
		synctest.Wait()
		if keys := h.keys(); read != 3 || !slices.Equal(keys, []string{"0", "1"}) {
			t.Fatalf("after one publish: got %d batches read and %q published, want 3 and two", read, keys)
		}
		if lag := r.p.Status().Snapshot(time.Now().Add(time.Minute)).LagSeconds; lag != 60 {
			t.Errorf("a minute later: got a lag of %v s, want 60", lag)
		}

		r.end(errDone)
		h.release <- nil // in flight when the lease ended
		if err := <-r.ended; !errors.Is(err, errDone) {
			t.Errorf("got the error %v, want %v", err, errDone)
		}
		if keys := h.keys(); len(keys) != 2 {
			t.Errorf("got %q published, want nothing begun after the lease ended", keys)
		}
		if got := r.position(); got != "memory:2" || db.ConfirmedPosition() != got {
			t.Errorf("got %q committed and %q confirmed, want what was in flight, memory:2",
				got, db.ConfirmedPosition())
		}
	})
}

// slowRouter lets the reader get ahead.
type slowRouter struct{ router }

func (r slowRouter) Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error) {
	if err := after(context.Background(), time.Millisecond); err != nil {
		return dst, err
	}
	return r.router.Append(dst, buf, c)
}

// The operator's recovery from a stop may skip the changes that are still unpublished.
func TestRun_PublishesPendingBatchesBeforeStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stop := &kafkasync.Fault{Class: kafkasync.Stop, What: "a row is too large"}
		read := 0
		db := sourcetest.NewMemory(1, func(p sourcetest.HookPoint) error {
			if p != sourcetest.AfterNext {
				return nil
			}
			read++
			if read == 3 {
				return stop
			}
			return nil
		})

		published := 0
		count := sinkFunc(func(_ context.Context, msgs []kafkasync.Message) error {
			published += len(msgs)
			return nil
		})
		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: db, Router: slowRouter{}, Logger: discardLogger(), OpenSink: count.open,
		})
		if err != nil {
			t.Fatal(err)
		}

		r := &backgroundRun{db: db, cluster: newFakeCluster(noCrash)}
		r.run(t, p)
		synctest.Wait()
		for id := range int64(3) {
			db.Commit(insert(id))
		}

		if err := <-r.ended; !errors.Is(err, stop) {
			t.Errorf("got the error %v, want %v", err, stop)
		}
		if got := r.position(); published != 2 || got != "memory:2" {
			t.Errorf("got %d rows published and %q committed, want 2 and memory:2", published, got)
		}
	})
}

func TestRun_AbandonsInFlightBatchAfterGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newBlockingSink()
		r := start(t, h.publish)
		head := r.position()

		r.db.Commit(insert(1))
		synctest.Wait()
		took, err := r.stop()

		if !errors.Is(err, errDone) || took != 5*time.Second {
			t.Errorf("got the error %v after %v, want %v after 5s", err, took, errDone)
		}
		if got := r.position(); got != head {
			t.Errorf("got %q committed, want %q: nothing is acknowledged", got, head)
		}
	})
}

// Without the final checkpoint, the next run would publish the batch again.
func TestRun_FinalCheckpointOutlastsStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newBlockingSink()
		r := start(t, h.publish)
		r.db.Commit(insert(1))
		synctest.Wait()

		r.cluster.point = func(name string) error {
			if name == "Commit, before" {
				return after(t.Context(), wait.MaxStall+time.Second)
			}
			return nil
		}
		r.end(errDone)
		synctest.Wait()
		h.release <- nil
		_ = <-r.ended

		if got, want := r.position(), r.db.EndPosition(); got != want {
			t.Errorf("got %q committed, want %q", got, want)
		}
	})
}

func TestRun_IdlePipelineCommitsNothingAndReturnsImmediatelyWhenCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, accept)

		r.db.Commit(insert(1))
		if err := after(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}

		if r.cluster.commits != 2 { // the head, and one change
			t.Errorf("got %d commits in an hour with one change, want 2", r.cluster.commits)
		}
		snapshot := r.p.Status().Snapshot(time.Now())
		if snapshot.State != pipeline.Streaming || snapshot.LagSeconds != 0 || snapshot.Position != "memory:1" {
			t.Errorf("got %+v, want it streaming at memory:1 without lag", snapshot)
		}

		took, err := r.stop()
		if !errors.Is(err, errDone) || took != 0 {
			t.Errorf("got the error %v after %v, want %v at once", err, took, errDone)
		}
		if s := r.p.Status().Snapshot(time.Now()); s.State != pipeline.Waiting || s.Err != nil {
			t.Errorf("after being told to end: got state %s and error %v, want waiting without one", s.State, s.Err)
		}
	})
}

// A batch without changes must not move the checkpoint past one that is still in flight.
func TestRun_EmptyBatchDoesNotMoveCheckpointPastUnacknowledgedBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newBlockingSink()
		r := start(t, h.publish)
		head := r.position()

		r.db.Commit(insert(1))
		synctest.Wait()
		r.db.Commit(sourcetest.Tx{{Kind: sourcetest.InsertUncaptured, Row: sourcetest.ItemRow(1, "")}})
		if err := after(t.Context(), time.Second); err != nil {
			t.Fatal(err)
		}

		if got := r.position(); got != head {
			t.Fatalf("got %q committed while the batch before is in flight, want %q", got, head)
		}

		h.release <- nil
		if err := after(t.Context(), time.Second); err != nil {
			t.Fatal(err)
		}
		if got := r.position(); got != r.db.EndPosition() || len(h.keys()) != 1 {
			t.Errorf("got %q committed and %q published, want %q and one message", got, h.keys(), r.db.EndPosition())
		}

		r.end(errDone)
		_ = <-r.ended
	})
}

func TestRun_PublishesNothingAfterLeaseLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		published := 0
		r := &backgroundRun{db: sourcetest.NewMemory(10, nil)}
		r.cluster = newFakeCluster(func(name string) error {
			if name == "Raise, after" {
				// The lease ends while the ceiling is raised, between two checks of the context.
				r.end(errDone)
			}
			return nil
		})

		r.run(t, newPipeline(t, r.db, sinkFunc(func(context.Context, []kafkasync.Message) error {
			published++
			return nil
		}).open))
		synctest.Wait()

		r.db.Commit(insert(1))
		if err := <-r.ended; !errors.Is(err, errDone) || published != 0 {
			t.Errorf("got %d publishes and the error %v, want none and %v", published, err, errDone)
		}
	})
}

func TestRun_ReturnsFirstErrorOfSourceRouterSinkOrLease(t *testing.T) {
	refused := errors.New("the broker refuses it")
	for name, tt := range map[string]struct {
		publish sinkFunc
		router  router
		disturb func(*backgroundRun)
		want    error
	}{
		"publish": {
			publish: func(context.Context, []kafkasync.Message) error { return refused },
			want:    refused,
		},
		"route":  {publish: accept, router: router{refuse: "m2"}, want: errRefused},
		"fenced": {publish: accept, disturb: func(r *backgroundRun) { r.cluster.grant() }},
		"source": {publish: accept, disturb: func(r *backgroundRun) { r.db.Disconnect() }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &backgroundRun{db: sourcetest.NewMemory(10, nil), cluster: newFakeCluster(noCrash)}
				closed := 0
				p, err := pipeline.New(pipeline.Config{
					Name: "shop", Source: r.db, Router: tt.router, Logger: discardLogger(),
					OpenSink: func(context.Context) (sink.Sink, error) {
						return &closeCountingSink{tt.publish, &closed}, nil
					},
				})
				if err != nil {
					t.Fatal(err)
				}

				r.run(t, p)
				synctest.Wait()
				if tt.disturb != nil {
					tt.disturb(r)
				}

				r.db.Commit(insert(1))
				synctest.Wait()
				r.db.Commit(insert(2))

				got := <-r.ended
				if got == nil || errors.Is(got, context.Canceled) || tt.want != nil && !errors.Is(got, tt.want) {
					t.Errorf("got the error %v, want %v", got, tt.want)
				}
				if closed != 1 {
					t.Errorf("got %d calls of the sink's Close, want 1", closed)
				}
				if s := p.Status().Snapshot(time.Now()); s.State != pipeline.Waiting ||
					fmt.Sprint(s.Err) != got.Error() {
					t.Errorf("got state %s and error %v, want waiting and %q", s.State, s.Err, got)
				}
				// Positions that were acknowledged before the failure are still committed.
				if name == "route" && r.position() != "memory:1" {
					t.Errorf("got %q committed, want memory:1", r.position())
				}
			})
		})
	}
}

// closeCountingSink is a sink that counts how often it is closed.
type closeCountingSink struct {
	sinkFunc
	closed *int
}

func (c *closeCountingSink) Close() error {
	*c.closed++
	return nil
}

func TestRun_OpensSinkBeforePreparingSource(t *testing.T) {
	away := errors.New("kafka is away")
	db, c := sourcetest.NewMemory(1, nil), newFakeCluster(noCrash)
	p := newPipeline(t, db, func(context.Context) (sink.Sink, error) { return nil, away })

	if err := p.Run(t.Context(), c.grant()); !errors.Is(err, away) {
		t.Fatalf("got the error %v, want %v", err, away)
	}

	if db.ConfirmedPosition() != "" || c.declared {
		t.Error("got a prepared source while Kafka is down, want no slot, which would retain WAL")
	}
}

func TestRun_ReturnsCancellationCauseIfCanceledWhileOpeningSink(t *testing.T) {
	lost := errors.New("the lease is lost")
	ctx, end := context.WithCancelCause(t.Context())
	end(lost)

	p := newPipeline(t, sourcetest.NewMemory(1, nil), func(ctx context.Context) (sink.Sink, error) {
		return nil, ctx.Err()
	})
	if err := p.Run(ctx, newFakeCluster(noCrash).grant()); !errors.Is(err, lost) {
		t.Errorf("got the error %v, want %v", err, lost)
	}
}

func TestNew_RejectsIncompleteConfig(t *testing.T) {
	whole := pipeline.Config{
		Name: "shop", Source: sourcetest.NewMemory(1, nil), OpenSink: sinkFunc(accept).open, Router: router{},
		Logger: discardLogger(),
	}
	if _, err := pipeline.New(whole); err != nil {
		t.Fatalf("got the error %v, want none", err)
	}

	for name, invalidate := range map[string]func(*pipeline.Config){
		"name":     func(c *pipeline.Config) { c.Name = "" },
		"source":   func(c *pipeline.Config) { c.Source = nil },
		"sink":     func(c *pipeline.Config) { c.OpenSink = nil },
		"router":   func(c *pipeline.Config) { c.Router = nil },
		"logger":   func(c *pipeline.Config) { c.Logger = nil },
		"interval": func(c *pipeline.Config) { c.CommitEvery = -1 },
	} {
		cfg := whole
		invalidate(&cfg)
		if _, err := pipeline.New(cfg); err == nil {
			t.Errorf("invalid %s: got no error, want one", name)
		}
	}
}

// A source that stores no position itself (a binlog) would start at a later "now" after a crash.
func TestRun_CommitsInitialPositionBeforeOpeningStream(t *testing.T) {
	c := newFakeCluster(noCrash)
	var opened source.Position
	db := sourcetest.NewMemory(1, func(p sourcetest.HookPoint) error {
		if p == sourcetest.BeforeOpen {
			opened = c.grant().Position()
			return errRefused
		}
		return nil
	})

	p := newPipeline(t, db, sinkFunc(accept).open)
	if err := p.Run(t.Context(), c.grant()); !errors.Is(err, errRefused) {
		t.Fatalf("got the error %v, want %v", err, errRefused)
	}

	if opened != "memory:0" || !c.declared {
		t.Errorf("got %q committed when the source was opened, declared %t, want memory:0 and true", opened, c.declared)
	}
}

// The clock of the new node is behind that of the old one.
func TestSequenceNumbers_StartAbovePreviousLeaderDespiteSlowerClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []int64
		r := &backgroundRun{db: sourcetest.NewMemory(10, nil), cluster: newFakeCluster(noCrash)}
		floor := time.Now().Add(time.Hour).UnixMicro()
		r.cluster.ceiling = floor
		r.run(t, newPipeline(t, r.db, sinkFunc(func(_ context.Context, msgs []kafkasync.Message) error {
			for i := range msgs {
				got = append(got, msgs[i].Seq)
			}
			return nil
		}).open))
		synctest.Wait()

		r.db.Commit(sourcetest.Tx{{Kind: sourcetest.BulkInsert, Row: sourcetest.ItemRow(1, "many"), Count: 3}})
		synctest.Wait()
		r.end(errDone)
		_ = <-r.ended

		if !slices.Equal(got, []int64{floor, floor + 1, floor + 2}) {
			t.Errorf("got seq %d, want three from %d on", got, floor)
		}
	})
}
