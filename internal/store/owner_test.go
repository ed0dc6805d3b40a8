package store

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// claimedTarget has fixed claims, and records which generations are created, served and removed.
type claimedTarget struct {
	DataLossDetector
	Switcher
	OwnerRegistry

	claims []Ownership
	did    []string
}

func (c *claimedTarget) ListOwners(context.Context) ([]Ownership, error) {
	return slices.Clone(c.claims), nil
}

func (c *claimedTarget) Create(_ context.Context, generation string, _ Owner) error {
	c.did = append(c.did, "create "+generation)
	return nil
}

func (c *claimedTarget) Remove(_ context.Context, generation string) error {
	c.did = append(c.did, "remove "+generation)
	return nil
}

// plannedGeneration returns generation 5 of the store search, whose config file also has the store
// archive.
func plannedGeneration(claims ...Ownership) (*generation, *claimedTarget, *record.Answer) {
	c := &claimedTarget{claims: claims}
	s := New(Config{Name: "search", Siblings: []string{"search", "archive"}, Target: Target{Marker: c, Switch: c, Owners: c}})
	answer := &record.Answer{Installation: "ours", Record: record.Record{Next: &record.Generation{Name: "5"}, Retired: []string{"4"}}}
	return &generation{store: s, name: "5", target: s.cfg.Target}, c, answer
}

func TestCreateIndex_IsBlockedOnlyIfTargetHasAnotherOwner(t *testing.T) {
	other, ephemeral := Owner{Installation: "theirs", Store: "search"}, Owner{Installation: "theirs", Ephemeral: true}
	created := []string{"create 5"}
	for name, c := range map[string]struct {
		claim  Ownership
		answer func(*record.Answer)
		want   []string // nil: the store waits
	}{
		"dropped and added again":   {claim: Ownership{"1", Owner{Installation: "ours", Store: "search"}, true}, want: created},
		"renamed":                   {claim: Ownership{"1", Owner{Installation: "ours", Store: "old"}, true}, want: created},
		"another store of the file": {claim: Ownership{"1", Owner{Installation: "ours", Store: "archive"}, true}},
		"unmarked, in the record":   {claim: Ownership{"4", Owner{}, true}, want: created},
		"unmarked, unknown":         {claim: Ownership{"1", Owner{}, true}},
		"another installation":      {claim: Ownership{"1", other, true}},
		"its initial load":          {claim: Ownership{"1", other, false}},
		"adopted":                   {Ownership{"1", other, true}, func(a *record.Answer) { a.TakeOver = true }, created},
		"rebuilt, not adopted":      {Ownership{"1", other, true}, func(a *record.Answer) { a.Record.Next.Adopt = true }, nil},
		"left behind by a takeover": {Ownership{"1", other, false}, func(a *record.Answer) { a.Record.Served = &record.Generation{} }, created},
		"under an old leader":       {Ownership{"1", other, true}, func(a *record.Answer) { a.Installation = "" }, created},
		"an ephemeral run":          {claim: Ownership{"1", ephemeral, true}, want: created},
		"a killed ephemeral run":    {claim: Ownership{"1", ephemeral, false}, want: []string{"remove 1", "create 5"}},
	} {
		gen, target, answer := plannedGeneration(c.claim)
		if c.answer != nil {
			c.answer(answer)
		}
		err := (&filler{gen: gen}).createIfTargetIsOurs(t.Context(), answer)
		if _, waits := errors.AsType[ownershipConflictError](err); waits != (c.want == nil) || !slices.Equal(target.did, c.want) {
			t.Errorf("%s: got %v and %q, want %q", name, err, target.did, c.want)
		}
	}
}

func TestCreateIndex_OwnerConflictPersistsAfterTargetIsEmptied(t *testing.T) {
	gen, target, answer := plannedGeneration(Ownership{"1", Owner{Installation: "theirs"}, true})
	fill := &filler{gen: gen}
	first := fill.createIfTargetIsOurs(t.Context(), answer)
	target.claims = nil
	if err := fill.createIfTargetIsOurs(t.Context(), answer); first == nil || err == nil {
		t.Errorf("got %v and %v, want the store to wait both times", first, err)
	}
}

func TestCreateIndex_TakingOverNewerIndexForcesReindex(t *testing.T) {
	gen, _, answer := plannedGeneration(Ownership{"6", Owner{Installation: "theirs"}, true})
	gen.def.InPlace, answer.TakeOver = true, true
	if err := (&filler{gen: gen}).createIfTargetIsOurs(t.Context(), answer); !errors.Is(err, ErrDataLost) {
		t.Errorf("got %v, want ErrDataLost", err)
	}
}

func TestReindex_LeavesIndexOfAnotherOwnerAlone(t *testing.T) {
	gen, target, answer := plannedGeneration(Ownership{"4", Owner{Installation: "theirs"}, true})
	if _, waits := errors.AsType[ownershipConflictError]((&filler{gen: gen}).moveAliasIfTargetIsOurs(t.Context(), answer)); !waits {
		t.Error("got the alias moved, want the store to wait")
	}
	err := errors.Join(gen.store.removeOwnGeneration(t.Context(), answer, "4"), gen.store.removeOwnGeneration(t.Context(), answer, "3"))
	if err != nil || !slices.Equal(target.did, []string{"remove 3"}) {
		t.Errorf("got %v and %q, want only the store's own index removed", err, target.did)
	}
}
