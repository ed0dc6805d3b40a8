package store

import "testing"

func TestRewriteDocuments_WaitsForInvisibleCommit(t *testing.T) {
	withPassFixture(t, 1, func(t *testing.T, r *passFixture) {
		r.barrier = func() { r.setRows(0, 1, "new") } // the consumer waits until the commit is visible
		if err := r.generation.rewriteDocuments(t.Context(), []string{key(0)}); err != nil || string(r.docs[key(0)].Body) != string(body("new")) {
			t.Errorf("got %s and %v, want the committed row", r.docs[key(0)].Body, err)
		}
	})
}
