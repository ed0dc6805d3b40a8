package target

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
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
	Generation string // "" if the target does not say, or if no store has written the data
	Owner      Owner
	Live       bool // applications see the generation
	Keys       bool // the data are keys, which a SharedKeyspace has found
}

// IsOfOtherProgram reports whether the data have no metadata, so that kafkasync has not written them.
func (o Ownership) IsOfOtherProgram() bool { return o.Generation == "" && o.Owner == Owner{} }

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

// SharedKeyspace is a Reader whose documents lie among the keys of other programs. Listing those
// could take hours, so its OwnerRegistry sees only kafkasync's metadata.
type SharedKeyspace interface {
	// HasUnversionedKeys reports whether one of the IDs has a key, although no store keeps versions
	// in the target.
	HasUnversionedKeys(ctx context.Context, ids []string) (bool, error)
	// HoldsAny reports whether the key of one of the documents holds exactly its body.
	HoldsAny(ctx context.Context, docs []Document) (bool, error)
}

// KeyLister lists the IDs of a store's rows: see source.Documents.
type KeyLister interface {
	Keys(ctx context.Context, cursor string, limit int) (keys []string, next string, err error)
}

// FirstRows is how many of a table's rows are looked for in a SharedKeyspace.
const FirstRows = 1000

// FindKeysOfOtherProgram returns a claim if the target is a SharedKeyspace in which the initial load
// would overwrite keys. It is for a target in which OwnerRegistry.ListOwners finds no generation.
func (t *Target) FindKeysOfOtherProgram(ctx context.Context, table KeyLister) ([]Ownership, error) {
	keyspace, ok := t.Reader.(SharedKeyspace)
	if !ok {
		return nil, nil
	}

	ids, _, err := table.Keys(ctx, "", FirstRows)
	if err != nil || len(ids) == 0 {
		return nil, err
	}

	if taken, err := keyspace.HasUnversionedKeys(ctx, ids); err != nil || !taken {
		return nil, err
	}
	return []Ownership{{Live: true, Keys: true}}, nil
}

// Signer is an OwnerRegistry that only the target itself can read and write. Each request names its
// sender, and the target refuses all but the owner's.
type Signer interface {
	// SignAs sets the sender of all later requests, and whether they may replace another owner.
	SignAs(sender Owner, mayTakeOver bool)
}

// OwnershipConflictFault returns the error for a store whose target already belongs to o.Owner.
// `place` names the target, and `to` is the store that wanted to write to it.
func (o Ownership) OwnershipConflictFault(place string, to Owner) *kafkasync.Fault {
	if o.IsOfOtherProgram() {
		return o.otherProgramFault(place, to)
	}

	whose := fmt.Sprintf("store %s of another kafkasync installation (fill %s)", o.Owner.Store, o.Generation)
	move := "give the store its own index, table, prefix or stream in the config file"
	moveEphemeral := "give the store its own index or prefix; or delete the other owner's indexes or keys, and restart"

	switch {
	case o.Generation == "": // a receiver, which knows only the installation
		whose = fmt.Sprintf("another kafkasync installation (id %s)", o.Owner.Installation)
		move = "set the store's http.url in the config file to this installation's own receiver"
		moveEphemeral = move
	case o.Owner.Installation == "":
		whose = fmt.Sprintf("another store or kafkasync installation (fill %s)", o.Generation)
	case o.Owner.Installation == to.Installation:
		whose = fmt.Sprintf("store %s (fill %s)", o.Owner.Store, o.Generation)
	}

	fault := new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the target (%s) belongs to %s, so this store does not write to the target", place, whose),
		Risk:  "applications get the other owner's documents",
	}).WithFix(step.Prose(move+"\nonly if this store should replace the other owner, as after losing data_dir: ") + step.Command("kafkasync store adopt "+to.Store))
	if to.Ephemeral {
		fault.Fix = "an ephemeral run never replaces a normal run's documents: " + moveEphemeral
	}
	return fault
}

func (o Ownership) otherProgramFault(place string, to Owner) *kafkasync.Fault {
	data, risk := "rows", "the store would overwrite or delete all of these rows"
	move := "empty the table, or set the store's postgres.table to another table"
	if o.Keys {
		data, risk = "keys", "the store would overwrite or delete each key that has the id of a row"
		move = "set the store's redis.prefix in the config file to a prefix that no other program uses"
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the target (%s) has %s that kafkasync has not written, so this store does not write to the target", place, data),
		Risk:  risk,
	}).WithFix(step.Prose(move+"\nonly if the store should replace these "+data+": ") + step.Command("kafkasync store adopt "+to.Store))
}

// JSON returns the owner as a target keeps it; "" for the zero Owner.
func (o Owner) JSON() string {
	if o == (Owner{}) {
		return ""
	}
	text, _ := json.Marshal(o) // never fails for strings and booleans
	return string(text)
}
