package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// pageTime is how long Kafka takes to publish existing rows in these tests. Changes take no time,
// except for the change to slowRow.
const pageTime, slowRow = time.Second, 99

// withPublisher runs do while a pipeline streams. It returns the published messages in the order in
// which they became durable.
func withPublisher(
	t *testing.T, do func(db *sourcetest.Memory, out *pipeline.BackfillPublisher),
) (published []kafkasync.Message) {
	t.Helper()
	var mu sync.Mutex
	publish := sinkFunc(func(ctx context.Context, msgs []kafkasync.Message) error {
		if string(msgs[0].Key) == strconv.Itoa(slowRow) {
			if err := after(ctx, time.Hour); err != nil {
				return err
			}
		}
		if msgs[0].Op == kafkasync.Refreshed {
			if err := after(ctx, pageTime); err != nil {
				return err
			}
		}

		mu.Lock()
		defer mu.Unlock()
		published = append(published, msgs...)
		return nil
	})

	withPublisherOn(t, func() sink.Sink { return publish }, do)
	return published
}

// errOpenSink is the error for a sink for which open returns nil.
var errOpenSink = errors.New("the certificate does not fit its key")

// withPublisherOn is like withPublisher with a custom sink. open is called for each connection.
func withPublisherOn(
	t *testing.T, open func() sink.Sink, do func(db *sourcetest.Memory, out *pipeline.BackfillPublisher),
) {
	t.Helper()
	db, done := sourcetest.NewMemory(1, nil), make(chan struct{})
	p, err := pipeline.New(pipeline.Config{
		Name: "shop", Source: db, Router: router{}, Logger: discardLogger(),
		OpenSink: func(context.Context) (sink.Sink, error) {
			if opened := open(); opened != nil {
				return opened, nil
			}
			return nil, errOpenSink
		},
		RunBackfills: func(ctx context.Context, out *pipeline.BackfillPublisher) error {
			do(db, out)
			close(done)
			<-ctx.Done()
			return context.Cause(ctx)
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	r := &backgroundRun{db: db, cluster: newFakeCluster(noCrash)}
	r.run(t, p)
	<-done

	if _, err := r.stop(); !errors.Is(err, errDone) {
		t.Errorf("got %v, want the run to end when it is told to", err)
	}
}

// sleep advances the simulated time.
func sleep(d time.Duration) { time.Sleep(d) } //nolint:forbidigo // no real time

// rowsOf returns a page of rows that were read now.
func rowsOf(first int64, keys ...string) (page []kafkasync.Message) {
	for i, key := range keys {
		page = append(page, kafkasync.Message{
			Topic: sourcetest.Items, Table: sourcetest.Items, Key: []byte(key), Value: []byte(key),
			Op: kafkasync.Refreshed, Seq: first + int64(i), Committed: time.Now(),
		})
	}
	return page
}

func TestBackfillPublisher_LaterChangeGetsHigherSequenceNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		published := withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			first, err := out.ReserveSequenceNumbers(t.Context(), 3)
			if err != nil {
				t.Error(err)
			}

			page := rowsOf(first, "1", "2", "3")
			db.Commit(insert(2)) // while the page is on its way
			sleep(time.Second)

			if err := out.Publish(t.Context(), page, 0); err != nil {
				t.Error(err)
			}
		})

		if len(published) != 4 || published[0].Op != kafkasync.Created || published[0].Seq <= published[3].Seq {
			t.Errorf("got %+v, want the change first, and with the highest number", published)
		}
	})
}

func TestBackfillPublisher_DoesNotBlockChangeStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		published := withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			db.Commit(insert(2))
			sleep(pageTime)
			time.AfterFunc(pageTime/2, func() { db.Commit(insert(3)) })

			if err := out.Publish(t.Context(), rowsOf(1, "1"), 0); err != nil {
				t.Error(err)
			}
		})
		if got, want := keysOf(published), []string{"2", "3", "1"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q: the second change while the row is on its way", got, want)
		}
	})
}

func TestBackfillPublisher_PausesBetweenPartsIfLiveChangesAreWaiting(t *testing.T) {
	for name, tt := range map[string]struct {
		rows       int
		waits      bool // a change waits for Kafka
		over, took time.Duration
	}{
		"at once":        {rows: 1000, took: pageTime},
		"in parts":       {rows: 2000, took: 2 * pageTime},
		"over some time": {rows: 2000, over: 10 * pageTime, took: 10 * pageTime},
		// It rests for a second at most.
		"rests while a change waits":        {rows: 2000, waits: true, took: (1 + 1 + 1) * pageTime},
		"rests after a single part":         {rows: 1000, waits: true, took: (1 + 1) * pageTime},
		"the rest at once if Kafka is slow": {rows: 6000, waits: true, took: 4 * pageTime},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var page []string
				for i := range tt.rows {
					page = append(page, "row "+strconv.Itoa(i))
				}
				published := withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
					db.Commit(insert(1)) // from then on it is known whether changes wait
					sleep(time.Millisecond)
					if tt.waits {
						db.Commit(insert(slowRow))
						sleep(time.Millisecond)
					}

					began := time.Now()
					if err := out.Publish(t.Context(), rowsOf(2, page...), tt.over); err != nil {
						t.Error(err)
					}
					if took := time.Since(began); took != tt.took {
						t.Errorf("got a duration of %s, want %s", took, tt.took)
					}
				})
				if got, want := keysOf(published), append([]string{"1"}, page...); !slices.Equal(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			})
		})
	}
}

func TestBackfillPublisher_PublishesAllRowsOfLargeFirstPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		published := withPublisher(t, func(_ *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			if err := out.Publish(t.Context(), rowsOf(1, slices.Repeat([]string{"7"}, 300)...), 0); err != nil {
				t.Error(err)
			}
		})
		if len(published) != 300 {
			t.Errorf("got %d rows, want 300", len(published))
		}
	})
}

// In a compacted topic, a row published after its tombstone would stay forever.
func TestBackfillPublisher_TombstoneWaitsForRowsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		published := withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			db.Commit(insert(2))
			sleep(pageTime)

			time.AfterFunc(pageTime/2, func() {
				db.Commit(sourcetest.Tx{{Kind: sourcetest.Delete, Row: sourcetest.ItemRow(2, "item 2")}})
			})
			if err := out.Publish(t.Context(), rowsOf(1, "2"), 0); err != nil {
				t.Error(err)
			}
			sleep(pageTime)
		})
		if last := published[len(published)-1]; len(published) != 4 || last.Value != nil {
			t.Errorf("got %+v, want the tombstone last", published)
		}
	})
}

// If rows cannot be published, changes will soon fail too.
func TestBackfillPublisher_PublishFailureEndsPipelineRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("refused")
		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: sourcetest.NewMemory(1, nil), Router: router{}, Logger: discardLogger(),
			OpenSink: sinkFunc(func(context.Context, []kafkasync.Message) error { return refused }).open,
			RunBackfills: func(ctx context.Context, out *pipeline.BackfillPublisher) error {
				if err := out.Publish(ctx, rowsOf(1, "1"), 0); !errors.Is(err, refused) {
					t.Errorf("got %v, want %v", err, refused)
				}
				<-ctx.Done()
				return context.Cause(ctx)
			},
		})
		if err != nil {
			t.Fatal(err)
		}

		if err := p.Run(t.Context(), newFakeCluster(noCrash).grant()); !errors.Is(err, refused) {
			t.Errorf("got %v, want the run to end with %v", err, refused)
		}
	})
}

func keysOf(messages []kafkasync.Message) (keys []string) {
	for _, m := range messages {
		keys = append(keys, string(m.Key))
	}
	return keys
}

// Streaming continues if Kafka rejects a single row, for example because it is too large.
func TestBackfillPublisher_RejectedRowDoesNotStopStreaming(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tooLarge := &kafkasync.Fault{Class: kafkasync.Stop, What: "a message is too large"}
		opened := 0
		open := func() sink.Sink {
			opened++
			broken := false
			return sinkFunc(func(_ context.Context, msgs []kafkasync.Message) error {
				// As a sink is after an error.
				broken = broken || string(msgs[0].Key) == "large"
				if broken {
					return tooLarge
				}
				return nil
			})
		}

		withPublisherOn(t, open, func(_ *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			if err := out.Publish(t.Context(), rowsOf(1, "large"), 0); !errors.Is(err, tooLarge) {
				t.Errorf("got %v, want %v", err, tooLarge)
			}
			if err := out.Publish(t.Context(), rowsOf(2, "1"), 0); err != nil {
				t.Errorf("the next row: got %v", err)
			}
		})

		if opened != 3 {
			t.Errorf("got %d sinks, want a new one after the error", opened)
		}
	})
}

func TestBackfillPublisher_FailureToOpenSinkDoesNotStopStreaming(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opened := 0
		open := func() sink.Sink {
			opened++
			if opened == 2 { // the first is that of the changes
				return nil
			}
			return sinkFunc(func(context.Context, []kafkasync.Message) error { return nil })
		}

		withPublisherOn(t, open, func(_ *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			if err := out.Publish(t.Context(), rowsOf(1, "1"), 0); !errors.Is(err, errOpenSink) {
				t.Errorf("got %v, want %v", err, errOpenSink)
			}
			if err := out.Publish(t.Context(), rowsOf(2, "1"), 0); err != nil {
				t.Errorf("the next time: got %v", err)
			}
		})
	})
}

// A row may appear in a table without a change event, as with ATTACH PARTITION.
func TestBackfillPublisher_PublishesRowThatReappearsAfterDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		published := withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			for _, id := range []int64{2, 3} {
				db.Commit(insert(id))
				db.Commit(sourcetest.Tx{{
					Kind: sourcetest.Delete,
					Row:  sourcetest.ItemRow(id, fmt.Sprint("item ", id)),
				}})
			}
			db.Commit(insert(3)) // the stream shows that row 3 exists again
			sleep(time.Second)

			if err := out.Publish(t.Context(), rowsOf(1, "3", "1"), 0); err != nil {
				t.Error(err)
			}

			sweep := rowsOf(3, "3")
			sweep[0].Sweep = 1
			if err := out.Publish(t.Context(), sweep, 0); err != nil {
				t.Error(err)
			}

			waited := time.Duration(0)
			for errors.Is(out.Publish(t.Context(), rowsOf(4, "2"), 0), pipeline.ErrReadAgain) {
				sleep(time.Second)
				waited += time.Second
			}
			if waited < 15*time.Second || waited > time.Minute {
				t.Errorf("got row 2 published after %s, want 15s to 1m, while a delete may be invisible", waited)
			}
		})

		var rows []kafkasync.Message
		for _, m := range published {
			if m.Op == kafkasync.Refreshed {
				rows = append(rows, m)
			}
		}

		if got, want := keysOf(rows), []string{"3", "1", "3", "2"}; !slices.Equal(got, want) {
			t.Errorf("got the rows %q, want %q", got, want)
		}
	})
}

func TestIsRowAwaitingDelayMessage_IsTrueOnlyForRecentlyChangedRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			changed := func(id string) bool {
				m := rowsOf(1, id)[0]
				return out.IsRowAwaitingDelayMessage(&m)
			}

			db.Commit(insert(2))
			sleep(time.Second)
			if !changed("2") || changed("3") {
				t.Error("got row 2 unchanged or row 3 changed, want only row 2 to await a delay message")
			}

			for range 3 {
				db.Commit(insert(5))
				sleep(time.Minute)
			}
			if changed("2") {
				t.Error("got row 2 awaiting a delay message minutes after its change, want it forgotten")
			}
		})
	})
}

// In a compacted topic a row that follows its tombstone would stay for ever.
func TestBackfillPublisher_OmitsRowDeletedSinceRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deleted := sourcetest.Tx{{Kind: sourcetest.Delete, Row: sourcetest.ItemRow(2, "item 2")}}
		published := withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			publish := func(page []kafkasync.Message, want error) {
				t.Helper()
				if err := out.Publish(t.Context(), page, 0); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			}

			db.Commit(insert(2))
			sleep(time.Second)
			page, sweep, late := rowsOf(1, "1", "2", "3"), rowsOf(4, "2"), rowsOf(5, "2")
			sweep[0].Sweep = 1
			publish(rowsOf(1, "2"), nil) // the row was not deleted

			db.Commit(deleted)
			sleep(time.Second)
			publish(page, nil)
			publish(sweep, pipeline.ErrReadAgain) // the sweep needs another row

			sleep(time.Hour)
			publish(late, nil)
			publish(rowsOf(6, "5"), nil)
		})

		var keys []string
		for _, m := range published {
			if m.Op == kafkasync.Refreshed {
				keys = append(keys, string(m.Key))
			}
		}
		if want := []string{"2", "1", "3", "5"}; !slices.Equal(keys, want) {
			t.Errorf("got the rows %q, want %q", keys, want)
		}
	})
}

func TestReserveAfterChanges_WaitsForBatchInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seq int64
		published := withPublisher(t, func(db *sourcetest.Memory, out *pipeline.BackfillPublisher) {
			db.Commit(insert(slowRow))
			sleep(time.Millisecond)
			var err error
			if seq, err = out.ReserveAfterChanges(t.Context()); err != nil {
				t.Error(err)
			}
		})
		if len(published) != 1 || published[0].Seq >= seq {
			t.Errorf("got the number %d after the messages %+v, want it after the change with a lower number",
				seq, published)
		}
	})
}
