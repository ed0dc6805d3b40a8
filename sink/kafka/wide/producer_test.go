package wide

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
)

type anyTopic struct{}

func (anyTopic) Name() string                        { return "products" }
func (anyTopic) AdvanceEndOffset(int32, int64) error { return nil }

func TestProducer_SendsFirstRecordAloneAfterLongPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Producer{
			cfg:        &Config{maxBytes: 1 << 20, maxRecords: 10},
			events:     Events{Acked: func() {}},
			partitions: map[partitionID]*partition{},
		}

		for _, step := range []struct {
			pause time.Duration
			want  int
		}{{0, 10}, {time.Minute, 10}, {2 * time.Hour, 1}, {0, 10}} {
			<-time.After(step.pause)
			got := 0
			for p.Add(anyTopic{}, 0, &kafkasync.Message{}) {
				got++
			}
			if got != step.want {
				t.Errorf("after %s: got a flush of %d records, want %d", step.pause, got, step.want)
			}

			for range got {
				p.records[0].to.promise(&p.records[0].Record, nil)
			}
		}
	})
}
