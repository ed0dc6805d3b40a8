package mysql

import (
	"testing"
	"time"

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

func TestMarkHistory_KeepsMarkOfMinutesAgo(t *testing.T) {
	h := markHistory{earlier: galeraMark{gtid.UUID{1}, 5}} // from the previous stream
	for _, step := range []struct {
		minute      time.Duration
		cluster     byte
		seqno, want uint64
	}{{0, 1, 10, 5}, {4, 1, 20, 5}, {5, 1, 30, 10}, {9, 1, 40, 10}, {10, 1, 50, 30}, {11, 2, 1, 1}} {
		h.record(galeraMark{gtid.UUID{step.cluster}, step.seqno}, time.Unix(1, 0).Add(step.minute*time.Minute))
		if got := h.minutesAgo(); got != (galeraMark{gtid.UUID{step.cluster}, step.want}) {
			t.Errorf("minute %d: got %+v, want the seqno %d", step.minute, got, step.want)
		}
	}
}
