package resume

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

func TestCatchUpTimer_WaitsWhileServerProgresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := CatchUpTimer{Limit: CatchUpTimeout}

		for i, step := range []struct {
			after time.Duration
			lacks uint64 // 0: the server does not answer
			want  kafkasync.Class
		}{
			{0, 900, kafkasync.Wait},
			{20 * time.Second, 900, kafkasync.Wait},
			{9 * time.Second, 500, kafkasync.Wait},
			{29 * time.Second, 500, kafkasync.Wait},
			{time.Second, 500, kafkasync.Stop},
			{time.Minute, 600, kafkasync.Stop},
			{time.Hour, 900, kafkasync.Wait}, // a later failover, after another leader
			{CatchUpTimeout, 900, kafkasync.Stop},
			{time.Second, 0, kafkasync.Retry},
			{time.Second, 500, kafkasync.Wait}, // restarted, and making progress
		} {
			time.Sleep(step.after) //nolint:forbidigo // the bubble's time

			err := errors.New("nobody answers")
			if step.lacks > 0 {
				err = &BehindError{server.LostTransactionsFault(nil), "db2:3306", step.lacks, binlog.Position{}, true}
			}
			if got := p.asRetryableIfCatchingUp(err); kafkasync.ClassOf(got) != step.want {
				t.Errorf("step %d: got the error %v, want one of class %v", i+1, got, step.want)
			}
		}

		if err := p.asRetryableIfCatchingUp(nil); err != nil {
			t.Errorf("a server that has caught up: got %v, want no error", err)
		}
	})
}
