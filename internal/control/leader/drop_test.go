package leader

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// deletedGroups records the consumer groups that the leader deletes.
type deletedGroups struct {
	Groups

	names []string
}

func (g *deletedGroups) Delete(_ context.Context, name string) error {
	g.names = append(g.names, name)
	return nil
}

// newDropFixture returns a leader whose config file has lost the store during a reindex.
func newDropFixture(t *testing.T) (*leaderFixture, *deletedGroups) {
	w := newLeaderFixture(t)
	groups := &deletedGroups{}
	w.groups = groups
	w.cfg.Stores = nil

	index := definitionWith("query")
	index.Place = "index products"
	w.editRecord(func(r *record.Record) {
		r.Live = &record.Generation{Name: "1", Definition: index}
		r.Next = &record.Generation{Name: "2", Definition: index}
	})
	return w, groups
}

func TestDrop_NamesUnfinishedIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const want = "(index products; its live index products-1; the unfinished index products-2)"
		w, groups := newDropFixture(t)

		for _, dryRun := range []bool{true, false} {
			got, err := w.ExecuteStoreCommand(t.Context(), api.ManageStore{Store: "search", Do: "drop", DryRun: dryRun})
			if err != nil || !strings.Contains(got.Text, want) {
				t.Errorf("dry run %t: got %q and %v, want %q", dryRun, got.Text, err, want)
			}
			if kept := w.raft.EncodedStoreState("search") != ""; kept != dryRun {
				t.Errorf("dry run %t: got a record: %t, want %[1]t", dryRun, kept)
			}
		}

		both := []string{w.stores.Group("search", "1"), w.stores.Group("search", "2")}
		if !slices.Equal(groups.names, both) {
			t.Errorf("got the deleted groups %q, want %q", groups.names, both)
		}
	})
}

func TestDrop_RefusesWhileStoresSectionIsInvalid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, groups := newDropFixture(t)
		w.cfg.StoresProblem = errors.New("unknown key")
		before := w.raft.EncodedStoreState("search")

		_, err := w.ExecuteStoreCommand(t.Context(), api.ManageStore{Store: "search", Do: "drop"})
		for _, want := range []string{
			"may still be in use", "the stores section of the config file has an error", "kafkasync check",
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want a refusal with %q", err, want)
			}
		}

		if got := w.raft.EncodedStoreState("search"); got != before || len(groups.names) > 0 {
			t.Errorf("got the record %q and the deleted groups %q, want %q and none", got, groups.names, before)
		}
	})
}
