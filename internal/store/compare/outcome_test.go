package compare

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestPass_SupersedesVerificationOnlyIfNoDifferenceRemains(t *testing.T) {
	for name, c := range map[string]struct {
		doc  target.Document
		want int64
	}{
		"a stale document": {
			target.Document{ID: memtest.Key(0), Version: 2, Body: memtest.Body("stale")},
			0,
		},
		"an extra document": {target.Document{ID: "extra", Version: 2, Body: memtest.Body("stale")}, 0},
		"another program's edit": {
			target.Document{ID: memtest.Key(0), Version: 3, Body: []byte(memtest.ForeignBody)},
			1,
		},
		"another program's document": {
			target.Document{ID: "extra", Version: 3, Body: []byte(memtest.ForeignBody)},
			1,
		},
		"a repair without effect": {
			target.Document{ID: memtest.Key(0), Version: 1 << 50, Body: memtest.Body("stale")},
			1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBackgroundPasses(t, 10, func(t *testing.T, r *fixture) {
				r.Docs[c.doc.ID] = c.doc

				v := r.Record.StartVerification(false, time.Now())
				if err := r.run(t.Context(), r.reconciler.RunVerification); err != nil || v.Unrepaired() != 1 {
					t.Fatalf("got %+v and %v, want one difference", v, err)
				}

				r.awaitNextPass()
				if v.Unrepaired() != c.want {
					t.Errorf("got %d unrepaired documents, want %d", v.Unrepaired(), c.want)
				}
			})
		})
	}
}
