package mysql

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestOrigin_IsStoredAsFilePosition(t *testing.T) {
	read := filePosition{gtid.UUID{1}, "binlog.000003", 157}
	for _, want := range []origin{{read, galeraMark{}}, {read, galeraMark{gtid.UUID{2}, 40}}} {
		memory := sourcetest.NewState()
		want.save(memory)
		if got := savedOrigin(memory); *got != want {
			t.Errorf("got %+v, want %+v", *got, want)
		}
		if at, err := parsePosition(memory.SourceSpecificState()); err != nil || at.file.server != read.server {
			t.Errorf("as older releases read it: got %+v, %v, want the server %s", at.file, err, read.server)
		}
	}
}
