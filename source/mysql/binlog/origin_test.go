package binlog

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestOrigin_IsStoredAsFilePosition(t *testing.T) {
	read := FilePosition{gtid.UUID{1}, "binlog.000003", 157}
	for _, want := range []Origin{{read, GaleraMark{}}, {read, GaleraMark{gtid.UUID{2}, 40}}} {
		memory := sourcetest.NewState()
		want.Save(memory)
		if got := SavedOrigin(memory); *got != want {
			t.Errorf("got %+v, want %+v", *got, want)
		}
		if at, err := ParsePosition(memory.SourceSpecificState()); err != nil || at.File.Server != read.Server {
			t.Errorf("as a position: got %+v, %v, want the server %s", at.File, err, read.Server)
		}
	}
}
