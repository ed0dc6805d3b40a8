package redis

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// The Lua scripts below are sent in full with EVAL on each call. A script is small compared to a
// batch of documents, and unlike EVALSHA, EVAL does not depend on the server's script cache.
//
// Every key that a script uses is in KEYS. Redis recommends that, and Dragonfly enforces it.
//
// Lua prints numbers with 14 digits, and a version has 16. So the scripts only compare numbers, and
// store the original strings.

// generationPrelude is Lua code that ends a script early if the caller is outdated or Redis has
// lost data. It takes:
//
//	KEYS[1]     the Redis hash with the store's metadata
//	KEYS[2]     the sorted set of document versions
//	ARGV[1]     the name of the caller's initial load or reindex
//	last ARGV   the highest write count that the caller has seen in Redis (see writeCounter)
//
// If Redis has recorded a different load, the script returns that load's name, or "" if Redis has
// none. It also returns "" if the write count in Redis is lower than the caller's. Redis has then
// restarted from a snapshot, or has failed over to a lagging replica.
const generationPrelude = `
local fill, mark, floor, writes = unpack(redis.call('HMGET', KEYS[1], 'name', 'mark', 'floor', 'writes'))
if fill ~= ARGV[1] then return fill or '' end
if (tonumber(writes) or 0) < tonumber(ARGV[#ARGV]) then return '' end
floor = tonumber(floor) or -math.huge
`

// createScript records the start of an initial load or reindex. ARGV[1] is the load's name, and
// ARGV[2] says which installation and store started it. The script changes nothing if Redis has
// already recorded that load or a newer one.
const createScript = `local mine = 2` + OwnerCheckLua + `
if (named or '') < ARGV[1] then redis.call('HSET', KEYS[1], 'name', ARGV[1], 'mark', '0', 'owner', ARGV[2]) end
` + generationPrelude + `return 0`

// lossCounterScript returns 0 if the data loss counter (the hash field "mark") is below ARGV[2],
// which means that Redis has lost data. Otherwise it raises the counter to ARGV[3]. The values are
// compared as strings, because they may exceed the precision of a Lua number.
const lossCounterScript = generationPrelude + `
local function below(a, b) return #a < #b or #a == #b and a < b end
if not mark or below(mark, ARGV[2]) then return 0 end
if below(mark, ARGV[3]) then redis.call('HSET', KEYS[1], 'mark', ARGV[3]) end
return 1`

// writeScript writes and deletes a batch of documents, and skips those of which Redis has a newer
// version. It increments the count of batches that Redis has applied, and returns that count.
// Besides the keys and arguments of generationPrelude, it takes:
//
//	KEYS  for each document, its key and its tombstone key
//	      the set of IDs that still need an embedding
//	ARGV  the tombstone TTL in seconds
//	      for each document, its ID, its version as a score, and its body ("" deletes it)
//	      a string with one character per document: 'p' if it still needs an embedding
const writeScript = generationPrelude + `
local states, pending = ARGV[#ARGV - 1], KEYS[#KEYS]
local tracked = string.find(states, 'p') or redis.call('EXISTS', pending) == 1
for n = 1, #states do
	local key, deleted = KEYS[2 * n + 1], KEYS[2 * n + 2]
	local id, score, body = ARGV[3 * n], ARGV[3 * n + 1], ARGV[3 * n + 2]
	local stored = redis.call('ZSCORE', KEYS[2], id) or redis.call('GET', deleted)
	if tonumber(score) >= math.max(floor, tonumber(stored) or floor) then
		if body == '' then
			redis.call('UNLINK', key)
			redis.call('ZREM', KEYS[2], id)
			redis.call('SET', deleted, score, 'EX', ARGV[2])
		else
			redis.call('ZADD', KEYS[2], score, id)
			redis.call('SET', key, body)
		end
		if tracked then redis.call(string.sub(states, n, n) == 'p' and 'SADD' or 'SREM', pending, id) end
	end
end
return redis.call('HINCRBY', KEYS[1], 'writes', 1)`

// deleteOlderScript deletes those of the listed documents whose version is still below a limit.
// ARGV[2] is the limit as a sorted-set score, the following ARGV are the IDs, and KEYS has their
// keys. It returns how many documents below the limit are left for further calls.
//
// The script also saves the limit in the metadata hash, under the name "floor". Writes with a lower
// version are ignored from then on, so the deletes need no tombstones. The limit is saved last,
// because when Redis is out of memory, it rejects a script whose first write adds data.
const deleteOlderScript = generationPrelude + `
for i = 3, #KEYS do
	local stored = redis.call('ZSCORE', KEYS[2], ARGV[i])
	if stored and tonumber(stored) < tonumber(ARGV[2]) then
		redis.call('UNLINK', KEYS[i])
		redis.call('ZREM', KEYS[2], ARGV[i])
	end
end
if tonumber(ARGV[2]) > floor then redis.call('HSET', KEYS[1], 'floor', ARGV[2]) end
return redis.call('ZCOUNT', KEYS[2], '-inf', '(' .. ARGV[2])`

// testWriteScript creates and deletes a test key with each data type that the store uses. The first
// command adds data, so that the script fails if Redis is out of memory. That command also sets an
// expiry, in case the Redis user has no permission to delete the key. The caller passes extra KEYS,
// so that the test fails on a sharding proxy, as a real write would.
const testWriteScript = `
for _, command in ipairs({{'SET', KEYS[1], '', 'PX', 1}, {'ZADD', KEYS[1], 0, ''}, {'HSET', KEYS[1], '', ''}}) do
	redis.call(unpack(command))
	redis.call('UNLINK', KEYS[1])
end
redis.call('GET', KEYS[1])
return 0`

const (
	// maxDocuments and maxBytes limit the size of one script call, because a script blocks other
	// clients. The last document of a call may take it over maxBytes. Such a call takes a few
	// milliseconds.
	maxDocuments = 250
	maxBytes     = 1 << 20
	// tombstoneTTL is how long the version of a deleted document keeps an older write from
	// resurrecting the document.
	tombstoneTTL = time.Hour
)

// versionToScore converts a version to its sorted-set score. Versions go up to 2^54, so they are
// shifted into the range in which scores and Lua numbers are exact, -2^53 to 2^53.
func versionToScore(version int64) int64 { return version - 1<<53 }

// writeCounter detects that Redis has lost recent writes, as in a failover. Each written batch
// increments a count in Redis, and writeCounter remembers the highest count that this process has
// seen. If Redis later has a lower count, it has lost writes. The periodic check in
// CheckAndRaiseDataLossCounter is not enough, because it can miss the loss of the last minute's
// writes.
type writeCounter struct {
	mu         sync.Mutex
	generation string // the newest initial load or reindex; only its writes are tracked
	highest    int64
}

// recordCount records a write count that Redis has returned, and returns the generation's highest
// count so far. It returns 0 if the generation has been replaced. The count restarts with each new
// generation, because Redis may have been emptied before that generation began.
func (w *writeCounter) recordCount(generation string, count int64) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()

	switch {
	case generation < w.generation:
		return 0
	case generation > w.generation:
		w.generation = generation
		w.highest = 0
	}
	w.highest = max(w.highest, count)
	return w.highest
}

// runScript runs a script that begins with generationPrelude, and returns its integer result.
func (k *keyspace) runScript(ctx context.Context, doing, script, generation string, keys []string, args ...any) (int64, error) {
	keys = append([]string{k.metadataHashKey(), k.versionsKey()}, keys...)
	args = slices.Concat([]any{generation}, args, []any{k.writeCounter.recordCount(generation, 0)})
	result, err := k.client.Eval(ctx, script, keys, args...).Result()
	if err != nil {
		return 0, k.wrapWithRemedy(doing, err)
	}
	if n, ok := result.(int64); ok {
		return n, nil
	}

	// The script has returned the name of another initial load or reindex. Names are timestamps, so
	// a greater name means that a newer reindex has replaced the caller's.
	if other, _ := result.(string); other > generation {
		keys := fmt.Sprintf("the keys %s* in Redis at %s belong", k.prefix, k.client.Options().Addr)
		return 0, target.NewerGenerationError(keys, other, generation, "share this prefix: give each store its own prefix")
	}
	return 0, k.dataLostError()
}

func (k *keyspace) dataLostError() error {
	return fmt.Errorf("checking the keys %s* in Redis at %s: %w", k.prefix, k.client.Options().Addr, target.ErrDataLost)
}

// Create implements target.DataLossDetector. It starts a new generation (initial load or reindex).
// The existing documents stay, but writes for the previous generation are rejected from now on.
func (k *keyspace) Create(ctx context.Context, generation string, owner target.Owner) error {
	if _, err := k.checkSettings(ctx); err != nil {
		return err
	}
	_, err := k.runScript(ctx, "starting a reindex in", createScript, generation, nil, FormatOwnerField(generation, owner))
	return err
}

// CheckAndRaiseDataLossCounter implements target.DataLossDetector with a counter in the metadata
// hash. If the counter is missing or below least, Redis was flushed or restored from a snapshot,
// and the error is target.ErrDataLost. Otherwise the counter is raised to next.
func (k *keyspace) CheckAndRaiseDataLossCounter(ctx context.Context, generation string, least, next int64) error {
	found, err := k.runScript(ctx, "checking for lost writes in", lossCounterScript, generation, nil, least, next)
	switch {
	case err != nil:
		return err
	case found == 0:
		return k.dataLostError()
	}
	return k.checkEviction(ctx, generation)
}

// Write implements target.Writer.
func (k *keyspace) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	rejected := map[string]error{}
	for len(docs) > 0 {
		var keys []string
		var states []byte
		args := []any{int(tombstoneTTL.Seconds())}
		for n, size := 0, 0; len(docs) > 0 && n < maxDocuments && size < maxBytes; n++ {
			doc := docs[0]
			docs = docs[1:]
			if err := checkIDNotReserved(doc.ID); err != nil {
				if doc.Body != nil {
					rejected[doc.ID] = err
				}
				continue
			}

			value := encodeValue(&doc)
			size += len(value)
			keys = append(keys, k.prefix+doc.ID, k.prefix+metadataKeyPrefix+"deleted:"+doc.ID)
			args = append(args, doc.ID, versionToScore(doc.Version), value)

			state := byte('-')
			if doc.VectorState == target.VectorsPending {
				state = 'p'
			}
			states = append(states, state)
		}

		keys = append(keys, k.pendingVectorsKey())
		number, err := k.runScript(ctx, "writing documents to", writeScript, generation, keys, append(args, states)...)
		if err != nil {
			return nil, err
		}
		k.writeCounter.recordCount(generation, number)
	}
	return rejected, nil
}

// DeleteBelowVersion implements target.Writer. It deletes, in batches, all documents whose version
// is lower than the given version. Afterwards Redis ignores writes with such a version.
func (k *keyspace) DeleteBelowVersion(ctx context.Context, generation string, version int64) error {
	const doing = "deleting stale documents from"
	older := goredis.ZRangeArgs{
		Key:     k.versionsKey(),
		ByScore: true,
		Start:   "-inf",
		Stop:    fmt.Sprint("(", versionToScore(version)),
		Count:   maxDocuments,
	}

	for {
		ids, err := k.client.ZRangeArgs(ctx, older).Result()
		if err != nil {
			return k.wrapWithRemedy(doing, err)
		}

		var keys []string
		args := []any{versionToScore(version)}
		for _, id := range ids {
			keys = append(keys, k.prefix+id)
			args = append(args, id)
		}
		if left, err := k.runScript(ctx, doing, deleteOlderScript, generation, keys, args...); err != nil || left == 0 {
			return err
		}
	}
}
