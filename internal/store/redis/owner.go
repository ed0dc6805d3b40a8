package redis

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// The field "owner" of the store's metadata hash says which installation and store started the
// latest generation. It holds the generation's name, a space, and the target.Owner as JSON. The
// owner is unknown if the field is absent, or if its name is not the current generation's.

// FormatOwnerField returns the value that records in Redis which installation and store started a
// load: the load's name (generation), a space, and owner as JSON. It returns "" if owner is zero.
func FormatOwnerField(generation string, owner target.Owner) string {
	if owner == (target.Owner{}) {
		return ""
	}
	return generation + " " + owner.JSON()
}

// OwnerCheckLua is the Lua prelude of a script that creates a generation. Generations are named
// after their start time, so two installations can choose the same name. If the name already has
// another owner, the script returns "", which the caller treats as data loss.
//
// KEYS[1] is the metadata hash, and ARGV[1] is the generation's name. ARGV[mine] is the result of
// FormatOwnerField. The script must define the Lua variable "mine" before this prelude.
const OwnerCheckLua = `
local named, owner = unpack(redis.call('HMGET', KEYS[1], 'name', 'owner'))
if named == ARGV[1] and ARGV[mine] ~= '' and owner and owner ~= ARGV[mine] and owner:sub(1, #named) == named then return '' end
`

// claimScript records which store, in which kafkasync deployment, owns the documents in Redis.
// ARGV[1] is the name of an initial load or reindex, and ARGV[2] is the owner. The script does
// nothing if that load is not the latest, or already has an owner.
const claimScript = `
local fill, owner = unpack(redis.call('HMGET', KEYS[1], 'name', 'owner'))
if fill == ARGV[1] and (owner or ''):sub(1, #fill) ~= fill then redis.call('HSET', KEYS[1], 'owner', ARGV[2]) end
return 0`

// ownerRegistry implements target.OwnerRegistry: it reads and sets which installation and store own
// the data, in the Redis hash at key.
type ownerRegistry struct {
	keyspace *keyspace
	key      string
}

// OwnerRegistry returns a target.OwnerRegistry that records which kafkasync cluster and store own
// the data, so that two stores do not overwrite each other. key is the Redis hash with the target's
// metadata.
func (s *Server) OwnerRegistry(key string) target.OwnerRegistry {
	return ownerRegistry{s.keyspace, key}
}

// ListOwners implements target.OwnerRegistry.
func (o ownerRegistry) ListOwners(ctx context.Context) ([]target.Ownership, error) {
	fields, err := o.keyspace.client.HMGet(ctx, o.key, "name", "owner").Result()
	if err != nil || fields[0] == nil {
		return nil, o.keyspace.wrapWithRemedy("reading the owner of the keys in", err)
	}

	claim := target.Ownership{Live: true}
	claim.Generation, _ = fields[0].(string)
	field, _ := fields[1].(string)
	if text, ok := strings.CutPrefix(field, claim.Generation+" "); ok {
		_ = json.Unmarshal([]byte(text), &claim.Owner) // a corrupt value counts as no owner
	}
	return []target.Ownership{claim}, nil
}

// SetOwnerIfUnset implements target.OwnerRegistry.
func (o ownerRegistry) SetOwnerIfUnset(ctx context.Context, generation string, owner target.Owner) error {
	err := o.keyspace.client.Eval(ctx, claimScript, []string{o.key}, generation, FormatOwnerField(generation, owner)).Err()
	return o.keyspace.wrapWithRemedy("recording the owner of the keys in", err)
}

// HasUnversionedKeys implements target.SharedKeyspace. It reads no values, because those of another
// program can have any type and size.
func (k *keyspace) HasUnversionedKeys(ctx context.Context, ids []string) (bool, error) {
	// The keys come first. A store that starts to load meanwhile writes a version with each key.
	pipe := k.client.Pipeline()
	keys := pipe.Exists(ctx, slicesx.Map(ids, func(id string) string { return k.prefix + id })...)
	versions := pipe.Exists(ctx, k.versionsKey())
	if _, err := pipe.Exec(ctx); err != nil {
		return false, k.wrapWithRemedy("looking for the keys of other programs in", err)
	}
	return keys.Val() > 0 && versions.Val() == 0, nil
}

// HoldsAny implements target.SharedKeyspace.
func (k *keyspace) HoldsAny(ctx context.Context, docs []target.Document) (found bool, _ error) {
	wanted := make(map[string][]byte, len(docs))
	for _, d := range docs {
		wanted[d.ID] = d.Body
	}

	err := k.readValuesAndScores(ctx, target.IDs(docs), func(id string, value []byte, _ any) {
		held, _ := decodeValue(value)
		found = found || len(value) > 0 && bytes.Equal(held.Body, wanted[id])
	})
	return found, err
}
