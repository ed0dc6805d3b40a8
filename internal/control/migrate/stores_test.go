package migrate

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// migratedStore returns the record of a store after the migration.
func migratedStore(t *testing.T, stored string) (known record.Record) {
	t.Helper()
	s := migrated(t, state.StoreRecordsBucket().Put("search", stored), state.StoreRecordsBucket().Put("broken", "unreadable"))

	if err := json.Unmarshal([]byte(state.StoreRecordsBucket().Get(s, "search")), &known); err != nil {
		t.Fatal(err)
	}
	return known
}

func TestPlan_GivesKindsToPasses(t *testing.T) {
	for why, want := range map[string]record.PassKind{
		"":                         record.PassForChange,
		"categories was truncated": record.PassForChange,
		"'kafkasync store wait' needs all changes": record.PassForWait,
		"the delete guard is withholding deletes":  record.PassForHold,
		"spot checks have found missing documents": record.PassForDamage,

		"more documents were rejected than can be retried one by one":                             record.PassForRejections,
		"more documents were rejected than can be removed without the delete guard":               record.PassForOldCopies,
		"the embedded broker was restarted or replaced before the store had applied all messages": record.PassForLostMessages,
	} {
		pass := `{"id":3,"why":"` + why + `","cursor":"7"}`
		known := migratedStore(t, `{"served":{"name":"1","passes":{"requested":`+pass+`,"current":`+pass+`,"last":`+pass+`,"partial":`+pass+`}}}`)

		p := &known.Live.Passes
		for _, got := range []record.Request{*p.Requested, p.Current.Request, p.Last.Request, p.Partial.Request} {
			hasLostText := want == record.PassForChange && got.Reason() != why
			if got.Kind != want || hasLostText || p.Current.Cursor != "7" {
				t.Errorf("%q: got %+v at the cursor %q, want the kind %q at 7", why, got, p.Current.Cursor, want)
			}
		}
	}
}

func TestPlan_TellsOrderedRebuildFromDataLoss(t *testing.T) {
	for why, want := range map[string]record.ReindexKind{
		"an operator has ordered it":                                   record.ReindexOrdered,
		"the store's documents were deleted or restored from a backup": record.ReindexAfterWipe,
		"Kafka deleted messages before the store had read them":        "",
	} {
		known := migratedStore(t, `{"served":{"name":"1","outdated":"`+why+`"},"next":{"name":"2","why":"`+why+`"}}`)

		isLoss := want != record.ReindexOrdered
		if known.Live.OutdatedKind != want || known.Next.WhyKind != want || known.Live.HasLostData() != isLoss {
			t.Errorf("%q: got %+v and %+v, want the kind %q", why, known.Live, known.Next, want)
		}
	}
}

func TestPlan_KeepsRunningVerification(t *testing.T) {
	known := migratedStore(t, `{
		"verification":{"id":4,"automatic":true,"repair":true,"began":"2026-11-21T10:30:00Z"},
		"served":{"name":"1","why":"an operator has ordered it",
			"verifying":{"id":4,"cursor":"7","walked":true,"listed":"3","checked":90,"missing":1,"different":2,"extra":3,
				"repaired":3,"examples":["5"],"documents":93,"withheld":true}}}`)

	v, got := known.Verification, known.Live.ProgressOf(4)
	if !v.IsRunning() || v.Policy().Pace != record.PaceScan || !v.Began.Equal(time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC)) {
		t.Errorf("got %+v, want the running weekly verification", v)
	}

	position := record.ScanPosition{Cursor: "7", Walked: true, Listed: "3"}
	if got.ScanPosition != position || got.Checked != 90 || got.Remaining() != 3 || !got.Withheld {
		t.Errorf("got %+v, want the stored progress", got)
	}
}

func TestPlan_MarksDocumentsWhoseWritesFail(t *testing.T) {
	known := migratedStore(t, `{"served":{"name":"1","refused":[
		{"id":"1","why":"every write of the document fails: 500"},{"id":"2","why":"out of range"}]}}`)

	if got := known.Live.Rejected; len(got) != 2 || !got[0].Failing || got[1].Failing {
		t.Errorf("got %+v, want only the first of two documents failing", got)
	}
}
