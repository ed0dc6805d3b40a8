package storetest

import (
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store"
)

// requireOwner checks the name and the owner of the index generation that
// applications read.
func (f generation) requireOwner(t *testing.T, name string, owner store.Owner) {
	t.Helper()
	claims, err := f.Owners.Claims(t.Context())
	must(t, err)
	served := slices.DeleteFunc(claims, func(c store.Claim) bool { return !c.Served })
	if want := (store.Claim{Generation: name, Owner: owner, Served: true}); len(served) != 1 || served[0] != want {
		t.Fatalf("got the served claims %+v, want %+v", served, want)
	}
}

func (f generation) makeLive(t *testing.T, name string) {
	t.Helper()
	if f.Switch != nil {
		must(t, f.Switch.Serve(t.Context(), name, false))
	}
}

// testFirstOwnerIsKept checks that the first store to claim an index keeps it. The index begins
// without an owner, as an earlier release creates it.
func testFirstOwnerIsKept(t *testing.T, f generation) {
	if f.Owners == nil {
		return
	}
	first, second := store.Owner{Installation: "1", Store: "search"}, store.Owner{Installation: "2", Store: "search"}
	f.makeLive(t, f.name)
	f.requireOwner(t, f.name, store.Owner{})
	must(t, f.Marker.CheckAndRaiseMark(t.Context(), f.name, 0, 7))
	must(t, f.Owners.Claim(t.Context(), f.name, first))
	must(t, f.Owners.Claim(t.Context(), f.name, second))
	must(t, f.Marker.CheckAndRaiseMark(t.Context(), f.name, 7, 8))
	must(t, f.Marker.Create(t.Context(), f.name, first))
	if err := f.Marker.Create(t.Context(), f.name, second); !errors.Is(err, store.ErrLost) {
		t.Errorf("creating a fill whose name another owner uses: got %v, want ErrLost", err)
	}
	f.requireOwner(t, f.name, first)
	must(t, f.Marker.CheckAndRaiseMark(t.Context(), f.name, 8, 9))
}

func testReindexDoesNotInheritOwner(t *testing.T, f generation) {
	if f.Owners == nil {
		return
	}
	const newest = "20261123-090000"
	owner := store.Owner{Installation: "1", Store: "search", Ephemeral: true}
	must(t, f.Marker.Create(t.Context(), newer, owner))
	claims, err := f.Owners.Claims(t.Context())
	if want := (store.Claim{Generation: newer, Owner: owner, Served: f.Switch == nil}); err != nil || !slices.Contains(claims, want) {
		t.Fatalf("got %+v and %v, want %+v among the claims", claims, err, want)
	}
	f.makeLive(t, newer)
	f.requireOwner(t, newer, owner)
	createIndexGeneration(t, f.Target, newest) // as an earlier release does
	f.makeLive(t, newest)
	f.requireOwner(t, newest, store.Owner{})
	must(t, f.Owners.Claim(t.Context(), newest, owner))
	f.requireOwner(t, newest, owner)
}
