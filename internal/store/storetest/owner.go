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
	if gen.Owners == nil || gen.Marker == nil {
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
	if gen.Owners == nil || gen.Marker == nil {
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

// testOnlyOwnerWrites follows a target that checks its owner itself from an ephemeral run to
// production, and from there to staging.
func testOnlyOwnerWrites(t *testing.T, gen generation) {
	signer, ok := gen.Owners.(target.Signer)
	if !ok {
		return
	}

	production, staging := target.Owner{Installation: "PRODUCTION"}, target.Owner{Installation: "STAGING"}
	ephemeral := func(id string) target.Owner { return target.Owner{Installation: id, Ephemeral: true} }

	for i, sender := range []target.Owner{ephemeral("1"), ephemeral("2"), production} {
		signer.SignAs(sender, false)
		gen.writeDocuments(t, doc("1", int64(i)))
	}

	for _, sender := range []target.Owner{staging, ephemeral("3")} {
		signer.SignAs(sender, false)
		gen.requireRefusal(t, production)
	}
	signer.SignAs(target.Owner{}, false) // as 'kafkasync check'
	must(t, gen.Writer.TryWrite(t.Context(), doc("1", 3)))
	gen.requireDocuments(t, doc("1", 2))

	signer.SignAs(staging, true)
	gen.writeDocuments(t, doc("1", 4))
	signer.SignAs(staging, false)
	gen.writeDocuments(t, doc("1", 5))

	signer.SignAs(production, false)
	gen.requireRefusal(t, staging)
	gen.requireDocuments(t, doc("1", 5))
}

// requireRefusal checks that the target is reachable, but names another owner and changes nothing.
func (gen generation) requireRefusal(t *testing.T, owner target.Owner) {
	t.Helper()
	must(t, gen.Writer.TryWrite(t.Context(), target.Document{}))
	gen.requireOwner(t, "", owner)

	_, writeErr := gen.Writer.Write(t.Context(), gen.name, []target.Document{doc("1", 100)})
	deleteErr := gen.Writer.DeleteBelowVersion(t.Context(), gen.name, baseVersion+100)
	if !errors.Is(writeErr, target.ErrDataLost) || !errors.Is(deleteErr, target.ErrDataLost) {
		t.Fatalf("writing to another owner's target: got %v and %v, want ErrDataLost", writeErr, deleteErr)
	}
}
