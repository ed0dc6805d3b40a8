package leader

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// whyResent is shown for a served fill that gets all rows again: see record.Record.UseBroker.
const whyResent = "the embedded broker was restarted or replaced and has lost its messages"

// beganOnFormerBroker reports whether a public backfill of the table has sent rows to a broker that is gone.
func beganOnFormerBroker(known *record.Record, view *backfill.View, table string) bool {
	return slices.ContainsFunc(view.Backfills, func(b backfill.Backfill) bool {
		return b.Table == table && b.Why == backfill.Closing && b.Since != 0 && b.State != backfill.Done && b.Began.Before(known.BrokerSince)
	})
}

// guardResend reports whether the served fill may be swept, now that rows rows were resent. A database that was emptied while the node was
// down must not empty the store. The guard compares with the documents in the target, so a store that has followed a TRUNCATE never waits.
func guardResend(name string, known *record.Record, r *record.Report, rows int64) (bool, error) {
	f, had := known.Served, known.Rows
	if r.Verifiable {
		p, runs := r.Fills[f.Name]
		if had = p.Documents; !runs || had < 0 { // not counted yet
			return false, nil
		}
	}
	if f.Adopt || had < record.MinGuarded || 2*rows >= had {
		return true, nil
	}
	return false, &kafkasync.Fault{
		Class: kafkasync.Wait,
		What: fmt.Sprintf("table %s has only %s, but the store had %s; as a precaution, the documents of the missing rows are not deleted yet",
			f.Definition.Table, human.Count(int(rows), "row"), human.Count(int(had), "document")),
		Fix: "restore any rows that were deleted by mistake; then, to sync the store with the table: kafkasync store adopt " + name,
	}
}
