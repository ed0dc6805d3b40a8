package sourcetest_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// database adapts a Memory to sourcetest.Database.
type database struct{ *sourcetest.Memory }

func (d database) Source(*testing.T) source.Source     { return d.Memory }
func (d database) Exec(_ *testing.T, tx sourcetest.Tx) { d.Commit(tx) }

// Rollback does nothing, because rolled-back transactions are not logged.
func (d database) Rollback(_ *testing.T, _ sourcetest.Tx) {}

func TestMemory_PassesSourceSuite(t *testing.T) {
	for _, limit := range []int{1, 3, 1000} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			sourcetest.Run(t, sourcetest.Harness{
				New:        func(*testing.T) sourcetest.Database { return database{sourcetest.NewMemory(limit, nil)} },
				MaxChanges: limit,
				Prepares:   true,
				IdleWithin: 30 * time.Second,
			})
		})
	}
}

func TestMemory_RejectsPositionsOutsideLog(t *testing.T) {
	m := sourcetest.NewMemory(10, nil)
	head, err := m.PrepareFirstStart(t.Context(), sourcetest.NewState())
	if err != nil {
		t.Fatal(err)
	}

	m.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.ItemRow(1, "one")}})
	stream, err := m.Open(t.Context(), head, sourcetest.NewStateAfterCrashInSetup())
	if err != nil {
		t.Fatal(err)
	}

	if err := stream.Confirm(t.Context(), m.EndPosition()); err == nil {
		t.Error("Confirm beyond what was read: got no error, want one")
	}

	var b source.Batch
	if err := stream.Next(t.Context(), &b); err != nil {
		t.Fatal(err)
	}
	if err := stream.Confirm(t.Context(), b.Pos); err != nil {
		t.Fatal(err)
	}
	if err := stream.Close(); err != nil {
		t.Fatal(err)
	}

	if _, err := m.Open(t.Context(), head, sourcetest.NewStateAfterCrashInSetup()); err == nil {
		t.Errorf("Open(%q) behind the confirmed %q: got a stream, want an error", head, m.ConfirmedPosition())
	}
}

func TestInMemorySource_PrepareFirstStartReturnsInjectedError(t *testing.T) {
	want := errors.New("told to")
	m := sourcetest.NewMemory(10, func(p sourcetest.HookPoint) error {
		if p == sourcetest.AfterFirstStart {
			return want
		}
		return nil
	})

	if _, err := m.PrepareFirstStart(t.Context(), sourcetest.NewState()); !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
	if m.ConfirmedPosition() == "" {
		t.Error("got no slot after a failure that followed its creation, want one")
	}
}
