package store

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestRewriteDocuments_WaitsForInvisibleCommit(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, r *fixture) {
		r.barrier = func() { r.SetRows(0, 1, "new") } // the consumer waits until the commit is visible

		err := r.generation.rewriteDocuments(t.Context(), []string{memtest.Key(0)})
		if err != nil || string(r.Docs[memtest.Key(0)].Body) != string(memtest.Body("new")) {
			t.Errorf("got %s and %v, want the committed row", r.Docs[memtest.Key(0)].Body, err)
		}
	})
}

func TestFailingDocument_IsRetriedBeforeOtherRejectedOnes(t *testing.T) {
	s := newWriteFixture(map[string]string{"1": "one", "2": "two"})
	s.record.Next.Rejected = []record.Rejection{
		{ID: "1", Why: "every write of the document fails: 500", Failing: true},
		{ID: "2", Why: "ugly"},
	}

	err := (&retrier{gen: s.generation}).rewriteRejectedDocuments(t.Context(), &record.Answer{}, s.record.Next)
	if err != nil {
		t.Fatal(err)
	}
	s.requireDocuments(t, `1={"name":"one"}@200`)
}
