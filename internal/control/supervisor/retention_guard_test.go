package supervisor

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/source"
)

func TestStoppedPipeline_ReportsMissingWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(func(int) error {
			return &kafkasync.Fault{Class: kafkasync.Stop, What: "a message is too large"}
		})
		server := &losingServer{}
		tr.source = server
		var lost pipeline.Snapshot
		time.AfterFunc(time.Hour, func() {
			server.gone.Store(&kafkasync.Fault{Class: kafkasync.Stop, What: "the slot does not exist"})
		})
		time.AfterFunc(2*time.Hour, func() {
			lost = tr.status.Snapshot(time.Now())
			server.gone.Store(nil) // it was missing during a switchover
		})

		tr.superviseFor(t, 3*time.Hour)
		if lost.State != pipeline.Stopped || fmt.Sprint(lost.Err) != "the slot does not exist" {
			t.Errorf("got %s %q, want stopped for the lost log", lost.State, fmt.Sprint(lost.Err))
		}
		got := tr.status.Snapshot(time.Now())
		if got.State != pipeline.Stopped || fmt.Sprint(got.Err) != "a message is too large" {
			t.Errorf("got %s %q once the log is there, want the first reason again", got.State, fmt.Sprint(got.Err))
		}
		log := tr.logged.String()
		if strings.Count(log, "the pipeline has stopped") != 3 || strings.Count(log, "retained_bytes=4096") != 1 {
			t.Errorf("got the log %q, want each reason when it is shown, and the size of the log once", log)
		}
	})
}

// losingServer retains 4096 bytes for the pipeline, unless they are gone.
type losingServer struct {
	healthyServer

	gone atomic.Pointer[kafkasync.Fault]
}

func (s *losingServer) CheckLogRetained(context.Context, source.Position, time.Time) (source.RetainedLog, error) {
	if gone := s.gone.Load(); gone != nil {
		return source.RetainedLog{}, gone
	}
	return source.RetainedLog{Bytes: 4096}, nil
}
