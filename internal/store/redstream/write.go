package redstream

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/redis"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// All scripts take the same leading parameters:
//
//	KEYS[1]   the metadata hash; the other KEYS are the streams
//	ARGV[1]   the name of the initial load or reindex that the caller writes for
//	ARGV[2]   the hash field that counts this process's writes
//	ARGV[3]   the lowest value that this field can have if no write was lost
//
// If Redis has recorded a different load, a script returns that load's name. If Redis has lost
// data, it returns "".

// lossCheckLua is Lua code that begins a script and detects data loss. A missing stream counts as
// data loss, because Redis keeps a stream even after all its entries have been trimmed.
const lossCheckLua = `
local fill, mark, writes = unpack(redis.call('HMGET', KEYS[1], 'name', 'mark', ARGV[2]))
if fill ~= ARGV[1] then return fill or '' end
if (tonumber(writes) or 0) < tonumber(ARGV[3]) or redis.call('EXISTS', unpack(KEYS)) < #KEYS then return '' end
`

// createScript records the start of an initial load or reindex. ARGV[1] is the load's name, and
// ARGV[4] identifies the store and the kafkasync deployment that started it. The script changes
// nothing if Redis has already recorded that load or a newer one.
//
// To create a missing stream without adding an entry, the script creates a consumer group with
// MKSTREAM, and then destroys the group.
const createScript = `local mine = 4` + redis.OwnerCheckLua + `
if (named or '') < ARGV[1] then
	for i = 2, #KEYS do
		if redis.call('EXISTS', KEYS[i]) == 0 then
			redis.call('XGROUP', 'CREATE', KEYS[i], 'kafkasync', '$', 'MKSTREAM')
			redis.call('XGROUP', 'DESTROY', KEYS[i], 'kafkasync')
		end
	end
	redis.call('DEL', KEYS[1])
	redis.call('HSET', KEYS[1], 'name', ARGV[1], 'mark', '0', 'owner', ARGV[4])
end
local fill = redis.call('HGET', KEYS[1], 'name')
return fill == ARGV[1] and 0 or fill`

// lossCounterScript detects that Redis was restored to an older state. The hash field mark is a
// counter that only grows. If it is below ARGV[4], the value that Redis last confirmed, the script
// reports data loss. Otherwise it raises the counter to ARGV[5].
const lossCounterScript = lossCheckLua + `
if (tonumber(mark) or -1) < tonumber(ARGV[4]) then return '' end
if tonumber(mark) < tonumber(ARGV[5]) then redis.call('HSET', KEYS[1], 'mark', ARGV[5]) end
return 0`

// writeScript appends entries to the streams. ARGV[4] is the maximum stream length. It is followed
// by two arguments for each entry: the number of its stream (shard), and its payload. The script
// returns how many writes this process has made.
//
// If stream n is full, the script returns -1 - n, and appends nothing to any stream. If it appended
// to the other streams, each retry would duplicate their entries.
const writeScript = lossCheckLua + `
local fits = {}
for i = 5, #ARGV, 2 do
	local shard = ARGV[i]
	if not fits[shard] and redis.call('XLEN', KEYS[shard + 2]) >= tonumber(ARGV[4]) then return -1 - shard end
	fits[shard] = true
end
for i = 5, #ARGV, 2 do
	redis.call('XADD', KEYS[ARGV[i] + 2], '*', 'payload', ARGV[i + 1])
end
return redis.call('HINCRBY', KEYS[1], ARGV[2], 1)`

// runScript runs a Lua script, and returns its integer result. It remembers the write count that
// writeScript last returned, and passes it to later scripts, which report data loss if Redis has a
// lower count.
func (s *streams) runScript(ctx context.Context, doing, script, generation string, args ...any) (int64, error) {
	select {
	case s.scriptLock <- struct{}{}:
		defer func() { <-s.scriptLock }()
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}

	least := int64(0)
	if generation == s.generation {
		least = s.writes
	}
	result, err := s.server.Eval(ctx, script, s.keys, append([]any{generation, s.process, least}, args...)...).Result()
	if err != nil {
		return 0, s.server.WrapWithRemedy(doing, err)
	}
	if n, ok := result.(int64); ok {
		if n > 0 {
			s.generation = generation
			s.writes = n
		}
		return n, nil
	}

	where := fmt.Sprintf("the stream %s in Redis at %s", s.cfg.streamKey(s.cfg.Stream), s.server.Options().Addr)
	if other, _ := result.(string); other > generation { // newer generations have higher names
		return 0, target.NewerGenerationError(where+" belongs", other, generation,
			"write to this stream: give each store its own stream or namespace")
	}
	return 0, fmt.Errorf("checking %s: %w", where, target.ErrDataLost)
}

// Create implements target.DataLossDetector. It records the start of an initial load or reindex,
// and creates missing streams. Existing entries stay, but appends for any earlier load are rejected
// from now on.
func (s *streams) Create(ctx context.Context, generation string, owner target.Owner) error {
	_, err := s.runScript(ctx, "creating the streams in", createScript, generation, redis.FormatOwnerField(generation, owner))
	return err
}

// CheckAndRaiseDataLossCounter implements target.DataLossDetector. It returns target.ErrDataLost if
// Redis has lost data: see lossCounterScript.
func (s *streams) CheckAndRaiseDataLossCounter(ctx context.Context, generation string, least, next int64) error {
	if _, err := s.runScript(ctx, "checking for lost writes in", lossCounterScript, generation, least, next); err != nil {
		return err
	}
	return s.server.CheckSettings(ctx)
}

// Write implements target.Writer for a target.Queue. It appends all entries or none.
func (s *streams) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	args := append(make([]any, 0, 1+2*len(docs)), s.cfg.MaxLength)
	for i := range docs {
		args = append(args, s.shardOf(docs[i].ID), docs[i].Body)
	}
	n, err := s.runScript(ctx, "appending stream entries in", writeScript, generation, args...)
	if n < 0 {
		return nil, s.streamFullError(ctx, int(-1-n))
	}
	return nil, err
}

// truncateWarningFor is how long the status warns that the source table was truncated. Other
// warnings that consumers may have missed deletes last equally long.
const truncateWarningFor = 24 * time.Hour

// DeleteBelowVersion implements target.Writer. For a stream, it is called when the source table was
// truncated. No stream entry can tell the consumers to delete everything, so the method only sets a
// flag in Redis. While the flag exists, the store's status shows a warning (see Trim).
func (s *streams) DeleteBelowVersion(ctx context.Context, _ string, _ int64) error {
	err := s.server.Set(ctx, s.truncateWarningKey(), "", truncateWarningFor).Err()
	return s.server.WrapWithRemedy("recording the table's TRUNCATE in", err)
}
