package storetest

import (
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// requireOwner checks the name and the owner of the generation that
// applications read.
func (gen generation) requireOwner(t *testing.T, name string, owner target.Owner) {
	t.Helper()
	claims, err := gen.Owners.ListOwners(t.Context())
	must(t, err)
	live := slices.DeleteFunc(claims, func(c target.Ownership) bool { return !c.Live })
	if want := (target.Ownership{Generation: name, Owner: owner, Live: true}); len(live) != 1 || live[0] != want {
		t.Fatalf("got the served claims %+v, want %+v", live, want)
	}
}

func (gen generation) pointAliasAt(t *testing.T, name string) {
	t.Helper()
	if gen.Switch != nil {
		must(t, gen.Switch.MakeLive(t.Context(), name, false))
	}
}

// testFirstStoreToClaimGenerationKeepsIt checks that the first store to claim a generation keeps
// it. The generation begins without an owner.
func testFirstStoreToClaimGenerationKeepsIt(t *testing.T, gen generation) {
	if gen.Owners == nil {
		return
	}

	first := target.Owner{Installation: "1", Store: "search"}
	second := target.Owner{Installation: "2", Store: "search"}
	gen.pointAliasAt(t, gen.name)
	gen.requireOwner(t, gen.name, target.Owner{})

	must(t, gen.Marker.CheckAndRaiseDataLossCounter(t.Context(), gen.name, 0, 7))
	must(t, gen.Owners.SetOwnerIfUnset(t.Context(), gen.name, first))
	must(t, gen.Owners.SetOwnerIfUnset(t.Context(), gen.name, second))
	must(t, gen.Marker.CheckAndRaiseDataLossCounter(t.Context(), gen.name, 7, 8))

	must(t, gen.Marker.Create(t.Context(), gen.name, first))
	if err := gen.Marker.Create(t.Context(), gen.name, second); !errors.Is(err, target.ErrDataLost) {
		t.Errorf("creating a generation whose name another owner uses: got %v, want ErrDataLost", err)
	}
	gen.requireOwner(t, gen.name, first)
	must(t, gen.Marker.CheckAndRaiseDataLossCounter(t.Context(), gen.name, 8, 9))
}

func testNewGenerationDoesNotInheritOwnerLabel(t *testing.T, gen generation) {
	if gen.Owners == nil {
		return
	}

	const newest = "20261123-090000"
	owner := target.Owner{Installation: "1", Store: "search", Ephemeral: true}
	must(t, gen.Marker.Create(t.Context(), newer, owner))
	claims, err := gen.Owners.ListOwners(t.Context())
	want := target.Ownership{Generation: newer, Owner: owner, Live: gen.Switch == nil}
	if err != nil || !slices.Contains(claims, want) {
		t.Fatalf("got %+v and %v, want %+v among the claims", claims, err, want)
	}
	gen.pointAliasAt(t, newer)
	gen.requireOwner(t, newer, owner)

	createGeneration(t, gen.Target, newest) // without an owner
	gen.pointAliasAt(t, newest)
	gen.requireOwner(t, newest, target.Owner{})
	must(t, gen.Owners.SetOwnerIfUnset(t.Context(), newest, owner))
	gen.requireOwner(t, newest, owner)
}
