package status

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// addNotices adds the notices of the captured tables to the status, unless a rule has switched them
// off since.
func (c *Collector) addNotices(status *api.Status, state raftstate.Status) {
	if c.Notices == nil {
		return
	}

	for _, p := range state.Pipelines {
		m := c.Pipelines.Find(p.Name)
		notices := c.Notices(p.Name)
		if m == nil || len(notices) == 0 {
			continue
		}

		for _, notice := range openNotices(notices, p.Covered, c.backfillsOf(p)) {
			if m.Router.NoticePolicy(notice.Table) == source.OmitNotices {
				continue
			}

			status.Notices = append(status.Notices, api.Notice{
				Pipeline: p.Name,
				Table:    notice.Table,
				Cause:    notice.Cause,
				Since:    notice.Since.UTC().Truncate(time.Millisecond),
				Fix:      source.BackfillCommand(p.Name, notice.Table),
			})
		}
	}
}

// openNotices returns the notices whose tables are still captured, and have not been resent since.
func openNotices(notices []source.Notice, covered []source.Coverage, backfills []backfill.Backfill) (open []source.Notice) {
	resentAt := make(map[string]time.Time, len(covered))
	for _, c := range covered {
		resentAt[c.Table] = time.Time{}
	}

	for i := range backfills {
		b := &backfills[i]
		if last, captured := resentAt[b.Table]; captured && b.HasResentTable() && b.Began.After(last) {
			resentAt[b.Table] = b.Began
		}
	}

	for _, notice := range notices {
		if last, captured := resentAt[notice.Table]; captured && last.Before(notice.Since) {
			open = append(open, notice)
		}
	}
	return open
}
