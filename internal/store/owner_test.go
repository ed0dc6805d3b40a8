package store

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// claimedTarget has fixed claims, and records which generations are created, served and removed.
type claimedTarget struct {
	target.DataLossDetector
	target.Switcher
	target.OwnerRegistry

	claims []target.Ownership
	did    []string
}

func (c *claimedTarget) ListOwners(context.Context) ([]target.Ownership, error) {
	return slices.Clone(c.claims), nil
}

func (c *claimedTarget) Create(_ context.Context, generation string, _ target.Owner) error {
	c.did = append(c.did, "create "+generation)
	return nil
}

func (*claimedTarget) Reconnect() {}

func (c *claimedTarget) Remove(_ context.Context, generation string) error {
	c.did = append(c.did, "remove "+generation)
	return nil
}

// plannedGeneration returns generation 5 of the store search, whose config file also has the store
// archive.
func plannedGeneration(claims ...target.Ownership) (*generation, *claimedTarget, *record.Answer) {
	c := &claimedTarget{claims: claims}
	s := New(Config{
		Name:     "search",
		Siblings: []string{"search", "archive"},
		Target:   target.Target{Marker: c, Switch: c, Owners: c},
	})
	answer := &record.Answer{
		Installation: "ours",
		Record:       record.Record{Next: &record.Generation{Name: "5"}, Retired: []string{"4"}},
	}
	return &generation{store: s, name: "5", target: s.cfg.Target}, c, answer
}

func TestCreateIndex_IsBlockedOnlyIfTargetHasAnotherOwner(t *testing.T) {
	other := target.Owner{Installation: "theirs", Store: "search"}
	ephemeral := target.Owner{Installation: "theirs", Ephemeral: true}
	ours := func(store string) target.Owner { return target.Owner{Installation: "ours", Store: store} }
	created := []string{"create 5"}

	// loading and live return a claim on index 1.
	loading := func(owner target.Owner) target.Ownership { return target.Ownership{Generation: "1", Owner: owner} }
	live := func(owner target.Owner) target.Ownership {
		return target.Ownership{Generation: "1", Owner: owner, Live: true}
	}

	for name, c := range map[string]struct {
		claim  target.Ownership
		answer func(*record.Answer)
		want   []string // nil: the store waits
	}{
		"dropped and added again":   {claim: live(ours("search")), want: created},
		"renamed":                   {claim: live(ours("old")), want: created},
		"another store of the file": {claim: live(ours("archive"))},
		"unmarked, in the record":   {claim: target.Ownership{Generation: "4", Live: true}, want: created},
		"unmarked, unknown":         {claim: live(target.Owner{})},
		"another installation":      {claim: live(other)},
		"its initial load":          {claim: loading(other)},
		"adopted":                   {live(other), func(a *record.Answer) { a.TakeOver = true }, created},
		"rebuilt, not adopted":      {live(other), func(a *record.Answer) { a.Record.Next.Adopt = true }, nil},
		"left behind by a takeover": {
			loading(other), func(a *record.Answer) { a.Record.Live = &record.Generation{} }, created,
		},
		"without an installation": {live(other), func(a *record.Answer) { a.Installation = "" }, created},
		"an ephemeral run":        {claim: live(ephemeral), want: created},
		"a killed ephemeral run":  {claim: loading(ephemeral), want: []string{"remove 1", "create 5"}},
	} {
		gen, dest, answer := plannedGeneration(c.claim)
		if c.answer != nil {
			c.answer(answer)
		}

		err := (&filler{gen: gen}).createIfTargetIsOurs(t.Context(), answer)
		if waits := isForeign(err); waits != (c.want == nil) || !slices.Equal(dest.did, c.want) {
			t.Errorf("%s: got %v and %q, want %q", name, err, dest.did, c.want)
		}
	}
}

func isForeign(err error) bool { return condition.Of("", err).OfKind(condition.ForeignTarget) != nil }

// foreignClaim is another installation's claim on a live index.
func foreignClaim(generation string) target.Ownership {
	return target.Ownership{Generation: generation, Owner: target.Owner{Installation: "theirs"}, Live: true}
}

func TestCreateIndex_OwnerConflictPersistsAfterTargetIsEmptied(t *testing.T) {
	gen, dest, answer := plannedGeneration(foreignClaim("1"))
	fill := &filler{gen: gen}

	first := fill.createIfTargetIsOurs(t.Context(), answer)
	dest.claims = nil
	if err := fill.createIfTargetIsOurs(t.Context(), answer); first == nil || err == nil {
		t.Errorf("got %v and %v, want the store to wait both times", first, err)
	}
}

func TestCreateIndex_TakingOverNewerIndexForcesReindex(t *testing.T) {
	gen, _, answer := plannedGeneration(foreignClaim("6"))
	gen.def.InPlace = true
	answer.TakeOver = true

	if err := (&filler{gen: gen}).createIfTargetIsOurs(t.Context(), answer); !errors.Is(err, target.ErrDataLost) {
		t.Errorf("got %v, want ErrDataLost", err)
	}
}

func TestReindex_LeavesIndexOfAnotherOwnerAlone(t *testing.T) {
	gen, dest, answer := plannedGeneration(foreignClaim("4"))
	if !isForeign((&filler{gen: gen}).moveAliasIfTargetIsOurs(t.Context(), answer)) {
		t.Error("got the alias moved, want the store to wait")
	}

	err := errors.Join(
		gen.store.removeOwnGeneration(t.Context(), answer, "4"),
		gen.store.removeOwnGeneration(t.Context(), answer, "3"),
	)
	if err != nil || !slices.Equal(dest.did, []string{"remove 3"}) {
		t.Errorf("got %v and %q, want only the store's own index removed", err, dest.did)
	}
}

// sharedKeyspace has no metadata, and perhaps the keys of an application.
type sharedKeyspace struct {
	target.Reader
	taken  bool
	bodies map[string][]byte
}

func (k *sharedKeyspace) HoldsAny(_ context.Context, docs []target.Document) (bool, error) {
	return slices.ContainsFunc(docs, func(d target.Document) bool { return bytes.Equal(k.bodies[d.ID], d.Body) }), nil
}

func (k *sharedKeyspace) HasUnversionedKeys(_ context.Context, ids []string) (bool, error) {
	return k.taken && len(ids) > 0, nil
}

func TestCreateIndex_WaitsWhileOtherProgramHasKeysOfRows(t *testing.T) {
	world := newFixture(t, 3)
	loseMetadata := func(_ *sharedKeyspace, a *record.Answer) { a.Record.Next.WhyKind = record.ReindexAfterWipe }
	keepDocument := func(k *sharedKeyspace, a *record.Answer) {
		loseMetadata(k, a)
		k.bodies = map[string][]byte{memtest.Key(1): memtest.Body(world.Rows[memtest.Key(1)])}
	}

	for name, c := range map[string]struct {
		then  func(*sharedKeyspace, *record.Answer)
		waits bool
	}{
		"nothing changes":      {func(*sharedKeyspace, *record.Answer) {}, true},
		"rebuilt, not adopted": {func(_ *sharedKeyspace, a *record.Answer) { a.Record.Next.WhyKind = record.ReindexOrdered }, true},
		"adopted":              {func(_ *sharedKeyspace, a *record.Answer) { a.TakeOver = true }, false},
		"the keys are deleted": {func(k *sharedKeyspace, _ *record.Answer) { k.taken = false }, false},
		"an ephemeral run":     {func(_ *sharedKeyspace, a *record.Answer) { a.Ephemeral = true }, false},
		"after an eviction":    {keepDocument, false},
		"on another server":    {loseMetadata, true},
	} {
		gen, dest, answer := plannedGeneration()
		keyspace := &sharedKeyspace{taken: true}
		gen.target.Reader = keyspace
		gen.loader = world.generation.loader

		fill := &filler{gen: gen}
		if err := fill.createIfTargetIsOurs(t.Context(), answer); !isForeign(err) || len(dest.did) > 0 {
			t.Fatalf("got %v and %q, want the store to wait", err, dest.did)
		}

		c.then(keyspace, answer)
		if err := fill.createIfTargetIsOurs(t.Context(), answer); isForeign(err) != c.waits || (len(dest.did) == 0) != c.waits {
			t.Errorf("%s: got %v and %q, want a wait: %t", name, err, dest.did, c.waits)
		}
	}
}
