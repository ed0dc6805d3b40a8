package compare

import (
	"fmt"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// changeRows changes the rows in [from, to), and delivers their messages in one batch.
func (f *fixture) changeRows(from, to int, row string) {
	f.t.Helper()
	f.SetRows(from, to, row)

	var ids []string
	for i := from; i < to; i++ {
		ids = append(ids, memtest.Key(i))
	}

	f.Seq++
	if err := f.cfg.Writer.Write(f.t.Context(), target.NewDocuments(ids, 2*f.Seq)); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) requireDocuments(documents int, held int64) {
	f.t.Helper()
	const format = "%d documents and %d withheld deletes"

	got := fmt.Sprintf(format, len(f.ExistingIDs()), f.Record.Live.Passes.DeletesAwaitingApproval())
	if want := fmt.Sprintf(format, documents, held); got != want {
		f.t.Fatalf("got %s, want %s", got, want)
	}
}

func TestPass_RemovesOldCopiesOfUnlistedRejections(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		r.changeRows(0, 300, "ugly")
		r.requireDocuments(1000-record.MaxListedRejections, 0)

		r.reconcile()
		r.requireDocuments(700, 0)
		if got := r.reconcile(); got.ID != 1 {
			t.Errorf("got %+v, want no further pass", got)
		}
	})
}

func TestDeleteGuard_KeepsBrokenMappingFromEmptyingTarget(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		r.changeRows(0, 1000, "ugly")
		r.verify(true) // approves nothing, because nothing is withheld yet
		r.requireDocuments(900, 0)

		for range 2 {
			r.reconcile()
			r.requireDocuments(900, 900)
		}

		r.verify(true)
		r.reconcile()
		r.requireDocuments(0, 0)
	})
}

func TestDeleteGuard_EndsHoldOnceDocumentsAreAccepted(t *testing.T) {
	withFixture(t, 1000, func(t *testing.T, r *fixture) {
		r.changeRows(0, 1000, "ugly")
		r.reconcile()

		r.changeRows(0, 1000, "new")
		r.reconcile()
		r.requireDocuments(1000, 0)
	})
}
