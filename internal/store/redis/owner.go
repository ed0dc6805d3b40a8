package redis

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store"
)

// The owner field of the fill hash holds the fill's name, a space and the store.Owner as JSON. The
// name is repeated because an earlier release starts a new fill without updating the field.

// OwnerField returns the value of the owner field, or "" for no owner.
func OwnerField(fill string, owner store.Owner) string {
	if owner == (store.Owner{}) {
		return ""
	}
	text, _ := json.Marshal(owner) // never fails for strings and booleans
	return fill + " " + string(text)
}

// RequireOwner is the prelude of a script that creates the fill ARGV[1] in the hash KEYS[1];
// ARGV[mine] is the value of its owner field. It reports data loss if another owner has a fill of
// the same name.
const RequireOwner = `
local named, owner = unpack(redis.call('HMGET', KEYS[1], 'name', 'owner'))
if named == ARGV[1] and ARGV[mine] ~= '' and owner and owner ~= ARGV[mine] and owner:sub(1, #named) == named then return '' end
`

// claimScript sets the owner field to ARGV[2], if ARGV[1] is the current fill and has no owner.
const claimScript = `
local fill, owner = unpack(redis.call('HMGET', KEYS[1], 'name', 'owner'))
if fill == ARGV[1] and (owner or ''):sub(1, #fill) ~= fill then redis.call('HSET', KEYS[1], 'owner', ARGV[2]) end
return 0`

// owners implements store.Owners on the hash of a fill.
type owners struct {
	target *target
	key    string
}

// Owners returns the store.Owners of a target that keeps its newest fill in the hash at key.
func (s *Server) Owners(key string) store.Owners { return owners{s.target, key} }

// Claims implements store.Owners.
func (o owners) Claims(ctx context.Context) ([]store.Claim, error) {
	fields, err := o.target.client.HMGet(ctx, o.key, "name", "owner").Result()
	if err != nil || fields[0] == nil {
		return nil, o.target.wrapWithFix("reading the owner of the keys in", err)
	}
	claim := store.Claim{Served: true}
	claim.Fill, _ = fields[0].(string)
	field, _ := fields[1].(string)
	if text, ok := strings.CutPrefix(field, claim.Fill+" "); ok {
		_ = json.Unmarshal([]byte(text), &claim.Owner) // a corrupt value counts as no owner
	}
	return []store.Claim{claim}, nil
}

// Claim implements store.Owners.
func (o owners) Claim(ctx context.Context, fill string, owner store.Owner) error {
	err := o.target.client.Eval(ctx, claimScript, []string{o.key}, fill, OwnerField(fill, owner)).Err()
	return o.target.wrapWithFix("recording the owner of the keys in", err)
}
