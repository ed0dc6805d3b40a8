package dependency

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
)

// maxLead is about how many messages of one flow a store may have left to apply. It applies all
// that are published, so a throttle takes effect only after them. With fewer, a fast store would
// run dry between two of its reports.
const maxLead = 30_000

// sharedRate is Config.Rate, which all flows of a pipeline share.
type sharedRate struct {
	perSecond float64
	budget    *pace.Budget
}

func (r sharedRate) newFlow() flow { return flow{debt: r.budget.NewAccount()} }

// flow paces the messages of a run, or of firstLane, by the rate and by the store's progress.
type flow struct {
	debt  *pace.Account
	pages []sentPage // the fewest of the latest that have maxLead messages
	sent  int        // the messages in pages
}

type sentPage struct {
	lastSeq  int64
	messages int
}

// mayPublish reports whether the next page may follow. Released rows do not wait for the rate.
func (f *flow) mayPublish(load StoreLoad, released bool) bool {
	leads := f.sent >= maxLead && load.Backlog > 0 && load.Backlog <= f.pages[0].lastSeq
	return !leads && (released || f.debt.Pause(rateBurst) == 0)
}

// rateBurst makes up for the time that a flow loses between two checks.
const rateBurst = 2 * pollInterval

// recordFlow records that a set has published the documents of l, and has read some rows for that.
func (d *deferredRows) recordFlow(s *deferredSet, l *lookup, rows int, released bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	f := &s.flow
	if !released {
		f.debt.Charge(pace.AtRate(rows, d.rate.perSecond))
	}
	d.expectStep(s, f.debt.Pause(0))

	if l.found > 0 {
		f.pages = append(f.pages, sentPage{l.lastSeq, l.found})
		f.sent += l.found
	}
	for len(f.pages) > 0 && f.sent-f.pages[0].messages >= maxLead {
		f.sent -= f.pages[0].messages
		f.pages = f.pages[1:]
	}
}

// expectStep records that a set's next step is expected within some time. A large lookup has no
// deadline, so its generation counts as too stale only once the steps stop. The caller holds d.mu.
func (d *deferredRows) expectStep(s *deferredSet, within time.Duration) {
	if until := time.Now().Add(within); until.After(d.nextStep[s.id.Group]) {
		d.nextStep[s.id.Group] = until
	}
}
