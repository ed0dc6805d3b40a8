package node

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
)

// supervised runs the supervisor until the test says so.
func (tr *trial) supervised(t *testing.T) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		tr.supervise(ctx)
	}()
	return func() {
		cancel()
		<-ended
	}
}

// untilInterrupted is a run without an end.
func (tr *trial) untilInterrupted() {
	tr.run = func(ctx context.Context, _ pipeline.Lease) error {
		tr.runs = append(tr.runs, time.Now())
		tr.status.SetState(pipeline.Streaming, nil)
		<-ctx.Done()
		return context.Cause(ctx)
	}
}

func nothing(context.Context, *raftstate.Lease) error { return nil }

func TestAnOrderInterruptsTheRunAndSupervisionGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrial(nil)
		tr.untilInterrupted()
		defer tr.supervised(t)()
		synctest.Wait()
		var while int
		err := tr.orders.submit(t.Context(), func(context.Context, *raftstate.Lease) error {
			while = len(tr.runs)
			return errors.New("it went wrong")
		})
		if err == nil || err.Error() != "it went wrong" || while != 1 {
			t.Errorf("got %v after %d runs, want the order's own error after one", err, while)
		}
		synctest.Wait()
		if got := tr.status.Snapshot(time.Now()); len(tr.runs) != 2 || got.State != pipeline.Streaming || len(got.Restarts) != 0 {
			t.Errorf("got %d runs, %s, restarts %v, want a second one at once, and no restart counted", len(tr.runs), got.State, got.Restarts)
		}
		if tr.said.String() != "" {
			t.Errorf("got %q, want nothing to be said of the interruption", tr.said.String())
		}
	})
}

func TestAnOrderEndsAPauseAndAStop(t *testing.T) {
	for name, class := range map[string]kafkasync.Class{"a pause": kafkasync.Wait, "a stop": kafkasync.Stop} {
		synctest.Test(t, func(t *testing.T) {
			tr := newTrial(func(int) error { return &kafkasync.Fault{Class: class, What: "the slot is gone"} })
			defer tr.supervised(t)()
			synctest.Wait()
			if len(tr.runs) != 1 {
				t.Fatalf("%s: got %d runs, want 1", name, len(tr.runs))
			}
			tr.untilInterrupted()
			if err := tr.orders.submit(t.Context(), nothing); err != nil {
				t.Errorf("%s: got %v", name, err)
			}
			synctest.Wait()
			if len(tr.runs) != 2 || !tr.runs[1].Equal(tr.runs[0]) {
				t.Errorf("%s: got runs at %v, want a second one at once", name, tr.runs)
			}
		})
	}
}

func TestOrdersAreCarriedOutOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrial(nil)
		tr.untilInterrupted()
		defer tr.supervised(t)()
		release, first := make(chan struct{}), make(chan error, 1)
		go func() {
			first <- tr.orders.submit(t.Context(), func(context.Context, *raftstate.Lease) error {
				<-release
				return nil
			})
		}()
		synctest.Wait()
		if err := tr.orders.submit(t.Context(), nothing); !errors.Is(err, errBusy) {
			t.Errorf("got %v for a second order, want errBusy", err)
		}
		close(release)
		if err := <-first; err != nil {
			t.Errorf("got %v for the first order", err)
		}
		if err := tr.orders.submit(t.Context(), nothing); err != nil {
			t.Errorf("got %v for an order after it", err)
		}
	})
}

func TestAnOrderIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrial(nil)
		tr.untilInterrupted()
		defer tr.supervised(t)()
		began := time.Now()
		err := tr.orders.submit(t.Context(), func(ctx context.Context, _ *raftstate.Lease) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, errLate) || time.Since(began) != orderLimit {
			t.Errorf("got %v after %s, want errLate after %s", err, time.Since(began), orderLimit)
		}
	})
}

func TestAnOrderThatBeganIsCarriedOutAlthoughNobodyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrial(nil)
		tr.untilInterrupted()
		defer tr.supervised(t)()
		ctx, leave := context.WithCancel(t.Context())
		err := tr.orders.submit(ctx, func(ctx context.Context, _ *raftstate.Lease) error {
			leave()
			synctest.Wait()
			return ctx.Err()
		})
		if err != nil {
			t.Errorf("got %v, want the order to be carried out", err)
		}
	})
}

func TestAnOrderAtTheEndOfTheNodeIsAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrial(nil)
		tr.untilInterrupted()
		stop := tr.supervised(t)
		under := make(chan struct{})
		answered := make(chan error, 1)
		go func() {
			answered <- tr.orders.submit(t.Context(), func(ctx context.Context, _ *raftstate.Lease) error {
				close(under)
				<-ctx.Done()
				return ctx.Err()
			})
		}()
		<-under
		stop()
		if err := <-answered; !errors.Is(err, raftstate.ErrStopped) {
			t.Errorf("got %v for an order under way, want ErrStopped", err)
		}
		if err := tr.orders.submit(t.Context(), nothing); !errors.Is(err, raftstate.ErrStopped) {
			t.Errorf("got %v for one after the end, want ErrStopped", err)
		}
	})
}

// Nodes of other releases send and read the same texts.
func TestForwardedOrdersKeepTheirFormat(t *testing.T) {
	for _, tt := range []struct {
		order api.Order
		text  string
	}{
		{api.Recover{Pipeline: "shop", NewSlot: true}, `{"kind":"recover","pipeline":"shop","order":{"new_slot":true,"adopt_slot":false,"skip_to":"","accept_gap":false}}`},
		{api.SetPosition{Pipeline: "shop", Position: "7:1:0/1"}, `{"kind":"position","pipeline":"shop","order":{"position":"7:1:0/1","dry_run":false}}`},
		{api.Forget{Pipeline: "shop", Table: "t"}, `{"kind":"forget","pipeline":"","order":{"pipeline":"shop","table":"t","dry_run":false}}`},
		{api.Drop{Pipeline: "shop", DryRun: true}, `{"kind":"drop","pipeline":"shop","order":{"dry_run":true}}`},
		{api.Pause{Pipeline: "shop"}, `{"kind":"pause","pipeline":"shop","order":{}}`},
		{api.Resume{Pipeline: "shop"}, `{"kind":"resume","pipeline":"shop","order":{}}`},
		{api.StartBackfill{Pipeline: "shop", Table: "t"}, `{"kind":"backfill","pipeline":"","order":{"pipeline":"shop","table":"t","where":"","for":"","rate":0}}`},
		{api.SteerBackfill{ID: 7, Do: "pause"}, `{"kind":"backfill/steer","pipeline":"","order":{"id":7,"do":"pause"}}`},
		{api.CloseGap{Pipeline: "shop", Table: "t"}, `{"kind":"gap/close","pipeline":"","order":{"pipeline":"shop","table":"t","dry_run":false}}`},
	} {
		f, err := forwardedOf(tt.order)
		if err != nil {
			t.Fatal(err)
		}
		if text, err := json.Marshal(f); err != nil || string(text) != tt.text {
			t.Errorf("got %s, %v; want %s", text, err, tt.text)
		}
		if got, err := f.order(); err != nil || !reflect.DeepEqual(got, tt.order) {
			t.Errorf("got %#v, %v; want %#v", got, err, tt.order)
		}
	}
	for _, o := range []api.Order{api.Members{Add: "d"}, api.Transfer{To: "b"}} {
		if f, err := forwardedOf(o); err == nil {
			t.Errorf("got %+v, want an error: raftstate asks the leader", f)
		}
	}
}
