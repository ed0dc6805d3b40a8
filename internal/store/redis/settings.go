package redis

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
)

const fixSentinel = "set the store's url to an address that always leads to the primary, such as a DNS name or a proxy; " +
	"kafkasync does not query Sentinel"

// evictions is what INFO says about evicted keys.
type evictions struct {
	count  string // since the server's start
	policy string
	unsafe bool   // documents can be evicted now
	run    string // identifies the server process, to which count belongs
}

// checkSettings returns an error if the server cannot keep documents.
func (k *keyspace) checkSettings(ctx context.Context) (evictions, error) {
	info, err := k.client.InfoMap(ctx).Result()
	e := evictions{
		count:  info["Stats"]["evicted_keys"],
		policy: info["Memory"]["maxmemory_policy"],
		run:    info["Server"]["run_id"],
	}
	e.unsafe = policyEvictsKeysWithoutTTL(e.policy) && info["Memory"]["maxmemory"] != "0"

	switch address := k.client.Options().Addr; {
	case err != nil:
		return e, k.wrapWithRemedy("reading the settings of", err)
	case cmp.Or(info["Server"]["redis_mode"], info["Server"]["server_mode"]) == "sentinel": // Redis, Valkey
		return e, &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "Redis at " + address + " is a Sentinel, which stores no data",
			Fix:   fixSentinel,
		}
	case info["Cluster"]["cluster_enabled"] == "1":
		return e, k.clusterModeError(nil)
	case e.unsafe:
		return e, &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("Redis at %s evicts keys when it is full: its maxmemory-policy is %s", address, e.policy),
			Risk:  "evicted documents are missing until the policy is corrected",
			Fix: "run CONFIG SET maxmemory-policy noeviction, and add that setting to the Redis config file; " +
				"or use a Redis server that does not evict keys",
		}
	}
	return e, nil
}

// evictionScript returns 1 if Redis may have evicted documents of the generation. It keeps
// "GENERATION RUN COUNT" in the field evictions, to outlast a restart. COUNT is "lost" after a
// loss. A full Redis may refuse that write. ARGV[2] to ARGV[5] are the fields of the type
// evictions.
//
// If the count has changed under a policy that evicts nothing, the policy was different in between.
const evictionScript = generationPrelude + `
local stored, count = redis.call('HGET', KEYS[1], 'evictions') or '', ARGV[2]
local name, run, before = string.match(stored, '^(.*) (.*) (.*)$')
if name ~= fill or run ~= ARGV[5] and before ~= 'lost' then before = count end
local changed = count ~= before and ARGV[3] ~= '' and not string.find(ARGV[3], '^volatile')
local lost = before == 'lost' or count ~= '0' and (changed or ARGV[4] == '1')
local state = fill .. ' ' .. ARGV[5] .. ' ' .. (lost and 'lost' or count)
if state ~= stored then redis.pcall('HSET', KEYS[1], 'evictions', state) end
return lost and 1 or 0`

// checkEviction is checkSettings for a running store. Evictions count as data loss only once the
// policy is corrected: the reindex would wait for that, and the remaining keys would go stale.
func (k *keyspace) checkEviction(ctx context.Context, generation string) error {
	e, unusable := k.checkSettings(ctx)
	if unusable != nil && !e.unsafe {
		return unusable
	}
	lost, err := k.runScript(ctx, "checking for evicted keys in", evictionScript, generation, nil, e.count, e.policy, e.unsafe, e.run)
	if lost == 1 {
		err = k.dataLostError()
	}
	return cmp.Or(unusable, err)
}

// policyEvictsKeysWithoutTTL reports whether a maxmemory-policy evicts keys without a TTL. It lists
// the safe policies, because other servers have their own names for eviction: "eviction" in
// Dragonfly, "optimistic-volatile" in Upstash. Some servers report no policy.
func policyEvictsKeysWithoutTTL(policy string) bool {
	return policy != "" && policy != "noeviction" && !strings.HasPrefix(policy, "volatile-")
}
