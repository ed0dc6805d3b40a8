package store

import (
	"context"
	"reflect"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// loadReportInterval replaces record.ReportEvery during an initial load or reindex, because the
	// leader moves the load to its next stage only when it receives a report.
	loadReportInterval = 200 * time.Millisecond
	// loadReportCost is added to loadReportInterval for each store of the process, because all may
	// be loading.
	loadReportCost = 10 * time.Millisecond
)

// loadedConfig describes the process's latest config file.
type loadedConfig struct {
	at       time.Time // see record.Report.Started
	siblings []string  // see Config.Siblings
}

// NoteConfigReload tells the store that the process has loaded a config file in which the store is
// unchanged. siblings replaces Config.Siblings.
func (s *Store) NoteConfigReload(siblings []string) {
	s.loaded.Store(&loadedConfig{time.Now(), siblings})
}

// awaitNextReport blocks until the next report is due, or the leader's state changes. It returns
// the time at which the leader last counted the process as alive.
func (s *Store) awaitNextReport(ctx context.Context, last *record.Answer) (alive time.Time) {
	pause, alive := record.ReportEvery, time.Now()
	if r := &last.Record; r.Served == nil || r.Next != nil || r.Served.Stage == record.Created {
		perStore := time.Duration(len(s.loaded.Load().siblings)) * loadReportCost
		pause = min(max(loadReportInterval, perStore), record.ReportEvery)
	}
	due := alive.Add(record.IdleReportEvery - record.ReportEvery/2) // pauses end on whole seconds
	if analysis := time.Unix(0, s.analysisDue.Load()); analysis.After(alive) && analysis.Before(due.Add(pause)) {
		due = analysis
	}
	for s.pollLeader(ctx, last.News, pause) {
		if alive = time.Now(); !alive.Before(due) || !s.isIdle(last) {
			break
		}
	}
	return alive
}

// pollLeader waits until the leader's state changes or the pause ends. It reports whether the
// leader has kept the process's last report alive, so that no new report is needed.
func (s *Store) pollLeader(ctx context.Context, news int64, pause time.Duration) bool {
	began := time.Now()
	if news != 0 {
		// If an error persists, the next report returns it.
		if renewed, err := s.cfg.Listen(ctx, news, pause); err == nil {
			return renewed
		}
	}
	wait.For(ctx, pause-time.Since(began))
	return false
}

// isIdle reports whether another report would neither tell the leader anything nor advance any
// work.
func (s *Store) isIdle(last *record.Answer) bool {
	if !last.Idle() || last.Record.Served.Definition.Hash != s.cfg.Definition.Hash {
		return false
	}
	var now record.Report
	s.addStatus(&now)
	return now.Ready && now.LastError == nil && reflect.DeepEqual(&now, s.reported.Load())
}
