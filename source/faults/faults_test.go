package faults_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/faults"
)

func TestClassify_ConvertsKnownErrorToFault(t *testing.T) {
	gone := errors.New("the slot is gone")
	other := errors.New("something else")
	faultOf := func(err error) (*kafkasync.Fault, error) {
		if errors.Is(err, gone) {
			return &kafkasync.Fault{Class: kafkasync.Stop, What: "there is no slot", Fix: faults.NewSlot}, gone
		}
		return nil, err
	}
	kept := faults.NewRetryableFault("the disk is full", "free space")

	for name, tt := range map[string]struct {
		err   error
		want  string
		class kafkasync.Class
	}{
		"a known error": {
			fmt.Errorf("deeper: %w", gone),
			"opening: there is no slot: the slot is gone; to fix: " + faults.NewSlot,
			kafkasync.Stop,
		},
		"an unknown error": {other, "opening: something else", kafkasync.Retry},
		"a fault": {
			fmt.Errorf("deeper: %w", kept),
			"opening: deeper: the disk is full; to fix: free space",
			kafkasync.Wait,
		},
		"a cancelled context": {
			errors.Join(gone, context.Canceled),
			"opening: the slot is gone\ncontext canceled",
			kafkasync.Retry,
		},
	} {
		got := faults.Classify(tt.err, "opening", faultOf)
		if got.Error() != tt.want || kafkasync.ClassOf(got) != tt.class {
			t.Errorf("%s: got %q of class %v, want %q of class %v",
				name, got, kafkasync.ClassOf(got), tt.want, tt.class)
		}
	}

	if err := faults.Classify(nil, "opening", faultOf); err != nil {
		t.Errorf("got %v, want nil for nil", err)
	}
}

func TestWithPipelineName_ReplacesPlaceholderInSuggestedRemedy(t *testing.T) {
	fault := faults.NewRetryableFault("gone", "kafkasync recover "+faults.Pipeline)
	if err := faults.WithPipelineName(fault, ""); !errors.Is(err, fault) || fault.Fix != "kafkasync recover PIPELINE" {
		t.Errorf("got %v, want the placeholder for an unknown name", err)
	}

	err := faults.WithPipelineName(fmt.Errorf("opening: %w", fault), "shop")
	if !errors.Is(err, fault) || fault.Fix != "kafkasync recover shop" ||
		err.Error() != "opening: gone; to fix: kafkasync recover shop" {
		t.Errorf("got %v, want the fault with the pipeline's name", err)
	}
}

// The end of a lease cancels a context with one fault, which every goroutine of the pipeline gets.
// The race detector fails this test if WithPipelineName writes to it.
func TestWithPipelineName_DoesNotWriteToSharedFault(t *testing.T) {
	shared := &kafkasync.Fault{What: "the lease has ended", Fix: "wait"}

	var users sync.WaitGroup
	for range 2 {
		users.Go(func() {
			if got := faults.WithPipelineName(shared, "shop"); !errors.Is(got, shared) || shared.Fix != "wait" {
				t.Errorf("got %v, want the fault unchanged", got)
			}
		})
	}
	users.Wait()
}

func TestInsertPipelineName_SparesOtherNames(t *testing.T) {
	got := faults.InsertPipelineName(`kafkasync table forget PIPELINE public.PIPELINE; or DROP TABLE "PIPELINE"`, "shop")
	if want := `kafkasync table forget shop public.PIPELINE; or DROP TABLE "PIPELINE"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
