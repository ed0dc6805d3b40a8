package mysql

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

func TestMarkHistory_KeepsMarkOfMinutesAgo(t *testing.T) {
	h := markHistory{earlier: binlog.GaleraMark{Cluster: gtid.UUID{1}, Seqno: 5}} // from the previous stream
	for _, step := range []struct {
		minute      time.Duration
		cluster     byte
		seqno, want uint64
	}{{0, 1, 10, 5}, {4, 1, 20, 5}, {5, 1, 30, 10}, {9, 1, 40, 10}, {10, 1, 50, 30}, {11, 2, 1, 1}} {
		h.record(binlog.GaleraMark{Cluster: gtid.UUID{step.cluster}, Seqno: step.seqno},
			time.Unix(1, 0).Add(step.minute*time.Minute))
		if got := h.minutesAgo(); got != (binlog.GaleraMark{Cluster: gtid.UUID{step.cluster}, Seqno: step.want}) {
			t.Errorf("minute %d: got %+v, want the seqno %d", step.minute, got, step.want)
		}
	}
}
