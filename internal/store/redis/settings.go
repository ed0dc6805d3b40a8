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

// checkSettings returns an error if the server cannot keep documents. evicted is set if it may have
// dropped some already.
func (t *target) checkSettings(ctx context.Context) (evicted bool, err error) {
	info, err := t.client.InfoMap(ctx).Result()
	switch address, memory := t.client.Options().Addr, info["Memory"]; {
	case err != nil:
		return false, t.wrapWithRemedy("reading the settings of", err)
	case cmp.Or(info["Server"]["redis_mode"], info["Server"]["server_mode"]) == "sentinel": // Redis, Valkey
		return false, &kafkasync.Fault{Class: kafkasync.Wait, What: "Redis at " + address + " is a Sentinel, which stores no data", Fix: fixSentinel}
	case info["Cluster"]["cluster_enabled"] == "1":
		return false, t.clusterModeError(nil)
	case policyEvictsKeysWithoutTTL(memory["maxmemory_policy"]) && memory["maxmemory"] != "0":
		return info["Stats"]["evicted_keys"] != "0", &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("Redis at %s evicts keys when it is full: its maxmemory-policy is %s", address, memory["maxmemory_policy"]),
			Risk:  "evicted documents are missing until the policy is corrected",
			Fix: "run CONFIG SET maxmemory-policy noeviction, and add that setting to the Redis config file; " +
				"or use a Redis server that does not evict keys",
		}
	}
	return false, nil
}

// checkEviction is checkSettings for a running store. Evictions count as data loss only once the
// policy is corrected: the reindex would wait for that, and the remaining keys would go stale.
func (t *target) checkEviction(ctx context.Context, generation string) error {
	evicted, err := t.checkSettings(ctx)
	if evicted {
		t.evicted.Store(generation)
	}
	if err == nil && t.evicted.Load() == generation {
		return t.dataLostError()
	}
	return err
}

// policyEvictsKeysWithoutTTL reports whether a maxmemory-policy evicts keys without a TTL. It lists
// the safe policies, because other servers have their own names for eviction: "eviction" in
// Dragonfly, "optimistic-volatile" in Upstash. Some servers report no policy.
func policyEvictsKeysWithoutTTL(policy string) bool {
	return policy != "" && policy != "noeviction" && !strings.HasPrefix(policy, "volatile-")
}
