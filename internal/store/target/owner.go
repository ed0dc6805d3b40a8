package target

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/kafkasync/kafkasync"
)

// Owner identifies the store that has created a generation. A target keeps it as JSON beside the
// documents. It is zero if the target has stored none.
type Owner struct {
	Installation string `json:"installation"` // random, and kept in the Raft state
	Store        string `json:"store"`
	Ephemeral    bool   `json:"ephemeral,omitempty"` // the installation is a 'run --ephemeral'
}

// IsKnownToDifferFrom reports whether both owners are known, and differ.
func (o Owner) IsKnownToDifferFrom(other Owner) bool {
	return o != other && o != Owner{} && other != Owner{}
}

// Ownership describes an existing generation on the destination server, and which
// store of which kafkasync installation it belongs to.
type Ownership struct {
	Generation string // "" for the rows of another program, which the initial load would delete
	Owner      Owner
	Live       bool // applications see the generation
}

// OwnerRegistry records in the target which store each generation belongs to, so that two stores or
// two kafkasync clusters do not overwrite each other's documents.
type OwnerRegistry interface {
	// ListOwners lists the generations that any kafkasync cluster has created in the target, with
	// their owners. It omits the generations and keys of other programs.
	ListOwners(ctx context.Context) ([]Ownership, error)
	// SetOwnerIfUnset labels a generation as belonging to the given store, unless the generation
	// already has such a label.
	SetOwnerIfUnset(ctx context.Context, generation string, owner Owner) error
}

// OwnershipConflictFault returns the error for a store whose target already belongs to o.Owner.
// `place` names the target, and `to` is the store that wanted to write to it.
func (o Ownership) OwnershipConflictFault(place string, to Owner) *kafkasync.Fault {
	whose := fmt.Sprintf("store %s of another kafkasync installation", o.Owner.Store)
	switch o.Owner.Installation {
	case "":
		whose = "another store or kafkasync installation"
	case to.Installation:
		whose = "store " + o.Owner.Store
	}

	fault := &kafkasync.Fault{
		Class: kafkasync.Wait,
		What: fmt.Sprintf("the target (%s) belongs to %s (fill %s), so this store does not write to the target",
			place, whose, o.Generation),
		Risk: "applications get the other owner's documents",
		Fix: "give the store its own index, table, prefix or stream in the config file\n" +
			"only if this store should replace the other owner, as after losing data_dir: kafkasync store adopt " + to.Store,
	}

	if o.Generation == "" {
		fault.What = fmt.Sprintf("the target (%s) has rows that kafkasync has not written, so this store does not write to the target", place)
		fault.Risk = "the store would overwrite or delete all of these rows"
		fault.Fix = "empty the table, or set the store's postgres.table to another table\n" +
			"only if the store should replace these rows: kafkasync store adopt " + to.Store
	} else if to.Ephemeral {
		fault.Fix = "an ephemeral run never replaces a normal run's documents: give the store its own index or prefix; " +
			"or delete the other owner's indexes or keys, and restart"
	}
	return fault
}

// JSON returns the owner as a target keeps it; "" for the zero Owner.
func (o Owner) JSON() string {
	if o == (Owner{}) {
		return ""
	}
	text, _ := json.Marshal(o) // never fails for strings and booleans
	return string(text)
}
