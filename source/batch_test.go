package source

import (
	"runtime"
	"testing"
	"time"
	"weak"
)

func TestBatchLinger_WaitsForMoreChangesOnlyWhenLaggingOrBusy(t *testing.T) {
	now := time.Date(2026, 11, 21, 0, 0, 0, 0, time.UTC)
	some := make([]Change, 3)
	many := make([]Change, lingerMaxChanges)
	busy, idle := make(chan struct{}), make(chan struct{})
	close(idle)

	for _, c := range []struct {
		name  string
		batch Batch
		after time.Duration // since the batch held something
		want  bool
	}{
		{"nothing", Batch{}, 0, false},
		{"a position", Batch{Pos: "7:1:0/1"}, 0, true},
		{"a change, and no more is known", Batch{Changes: some, Behind: lingerMinLagBytes - 1}, 0, true},
		{
			"a change, and much is known to follow",
			Batch{Changes: some, Pos: "7:1:0/1", Behind: lingerMinLagBytes},
			0,
			false,
		},
		{"the same a little later", Batch{Changes: some, Behind: lingerMinLagBytes}, lingerDuration - 1, false},
		{"the same, late enough", Batch{Changes: some, Behind: lingerMinLagBytes}, lingerDuration, true},
		{"many", Batch{Changes: many, Behind: lingerMinLagBytes}, 0, true},
		{"many, for a busy caller", Batch{Changes: many, Busy: busy}, time.Hour, false},
		{"a position, for a busy caller", Batch{Pos: "7:1:0/1", Busy: busy}, time.Hour, false},
		{"full, for a busy caller", Batch{Changes: make([]Change, MaxBatchChanges), Busy: busy}, 0, true},
		{"a change, for an idle caller", Batch{Changes: some, Busy: idle}, 0, true},
	} {
		var g BatchLinger
		got := g.IsBatchReady(&c.batch, now)
		if c.after > 0 {
			got = g.IsBatchReady(&c.batch, now.Add(c.after))
		}

		if got != c.want {
			t.Errorf("%s: got ready: %t, want %t", c.name, got, c.want)
		}
	}
}

func TestBatch_KeepsNoLargeValue(t *testing.T) {
	var b Batch
	row := b.AllocRow(1)
	row[0].Bytes = b.CopyToArena(make([]byte, 5*MaxBatchBytes))
	value := weak.Make(&row[0].Bytes[0])

	b.Reset()
	runtime.GC()
	if value.Value() != nil {
		t.Error("got the large value kept after a reset, want it freed")
	}
	runtime.KeepAlive(&b)
}
