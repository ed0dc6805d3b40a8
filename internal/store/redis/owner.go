package redis

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store"
)

// A Redis hash describes the store's newest generation (an initial load or reindex, and the updates
// after it). Its field "owner" holds the generation's name, a space and the store.Owner as JSON.
// The name exposes a stale owner: an earlier release starts a new generation without updating the
// field.

// FormatOwnerField returns the value for the hash field "owner": the generation's name and the
// owner as JSON, or "" for no owner.
func FormatOwnerField(generation string, owner store.Owner) string {
	if owner == (store.Owner{}) {
		return ""
	}
	text, _ := json.Marshal(owner) // never fails for strings and booleans
	return generation + " " + string(text)
}

// RequireOwner is the Lua prelude of a script that starts a generation (a load of all documents)
// named ARGV[1] in the hash KEYS[1]. ARGV[mine] is the caller's FormatOwnerField. If another owner
// has a generation of the same name, the prelude returns "", which the caller treats as data loss.
const RequireOwner = `
local named, owner = unpack(redis.call('HMGET', KEYS[1], 'name', 'owner'))
if named == ARGV[1] and ARGV[mine] ~= '' and owner and owner ~= ARGV[mine] and owner:sub(1, #named) == named then return '' end
`

// claimScript sets the hash field "owner" to ARGV[2], if ARGV[1] names the current generation and
// that generation has no owner yet.
const claimScript = `
local fill, owner = unpack(redis.call('HMGET', KEYS[1], 'name', 'owner'))
if fill == ARGV[1] and (owner or ''):sub(1, #fill) ~= fill then redis.call('HSET', KEYS[1], 'owner', ARGV[2]) end
return 0`

// owners implements store.Owners: it reads and sets which installation and store own the data, in
// the Redis hash at key.
type owners struct {
	target *target
	key    string
}

// OwnerRegistry returns a store.Owners that records which installation and store own a target's
// data. key is the Redis hash that describes the target's newest generation.
func (s *Server) OwnerRegistry(key string) store.Owners { return owners{s.target, key} }

// Claims implements store.Owners.
func (o owners) Claims(ctx context.Context) ([]store.Claim, error) {
	fields, err := o.target.client.HMGet(ctx, o.key, "name", "owner").Result()
	if err != nil || fields[0] == nil {
		return nil, o.target.wrapWithFix("reading the owner of the keys in", err)
	}
	claim := store.Claim{Served: true}
	claim.Generation, _ = fields[0].(string)
	field, _ := fields[1].(string)
	if text, ok := strings.CutPrefix(field, claim.Generation+" "); ok {
		_ = json.Unmarshal([]byte(text), &claim.Owner) // a corrupt value counts as no owner
	}
	return []store.Claim{claim}, nil
}

// Claim implements store.Owners.
func (o owners) Claim(ctx context.Context, generation string, owner store.Owner) error {
	err := o.target.client.Eval(ctx, claimScript, []string{o.key}, generation, FormatOwnerField(generation, owner)).Err()
	return o.target.wrapWithFix("recording the owner of the keys in", err)
}
