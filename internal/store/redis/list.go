package redis

import (
	"context"
	"fmt"
	"strconv"
)

// listPageSize is the most IDs that List returns at once.
const listPageSize = 1000

// listScript returns a page of the sorted set of versions, KEYS[1], followed by the score of the
// page's last ID. The page begins after the score ARGV[1] and the ID ARGV[2], which need not exist
// any more. It has at most ARGV[4] IDs, whose scores are at most ARGV[3].
//
// Many documents can share a score, so it bisects their ranks. It compares bytes, as the sorted set
// does, because Lua's < follows the server's locale.
const listScript = `
local function follows(a, b)
	for i = 1, math.min(#a, #b) do
		if a:byte(i) ~= b:byte(i) then return a:byte(i) > b:byte(i) end
	end
	return #a > #b
end

local first = redis.call('ZCOUNT', KEYS[1], '-inf', '(' .. ARGV[1])
local high = redis.call('ZCOUNT', KEYS[1], '-inf', ARGV[1])
while first < high do
	local middle = math.floor((first + high) / 2)
	if follows(redis.call('ZRANGE', KEYS[1], middle, middle)[1], ARGV[2]) then high = middle else first = middle + 1 end
end

local last = math.min(first + ARGV[4], redis.call('ZCOUNT', KEYS[1], '-inf', ARGV[3])) - 1
if last < first then return {} end

local page = redis.call('ZRANGE', KEYS[1], first, last)
table.insert(page, redis.call('ZSCORE', KEYS[1], page[#page]))
return page`

// listCursor is a listing's position in the sorted set of versions. Unlike a cursor of ZSCAN, it
// still holds after a restart or a failover of the server.
type listCursor struct {
	score, id string // of the last listed document
	maxScore  string // keeps a listing from chasing the documents that are written meanwhile
}

const listCursorFormat = "%s %q %s"

// List implements target.Reader. It lists only what the store has written: other keys with the same
// prefix may belong to another program, and a repair would delete them.
func (k *keyspace) List(ctx context.Context, _ string, belowVersion int64, cursor string) (ids []string, next string, err error) {
	const doing = "listing the documents in"

	var at listCursor
	if cursor == "" {
		at, err = k.beginListing(ctx, belowVersion)
	} else {
		_, err = fmt.Sscanf(cursor, listCursorFormat, &at.score, &at.id, &at.maxScore)
	}
	if err != nil || at.maxScore == "" {
		return nil, "", k.wrapWithRemedy(doing, err)
	}

	page, err := k.client.Eval(ctx, listScript, []string{k.versionsKey()}, at.score, at.id, at.maxScore, listPageSize).Slice()
	if err != nil || len(page) == 0 {
		return nil, "", k.wrapWithRemedy(doing, err)
	}

	for _, id := range page[:len(page)-1] {
		ids = append(ids, fmt.Sprint(id))
	}
	if len(ids) == listPageSize {
		next = fmt.Sprintf(listCursorFormat, fmt.Sprint(page[len(page)-1]), ids[len(ids)-1], at.maxScore)
	}
	return ids, next, nil
}

// beginListing returns the cursor before the first document; the zero cursor if there is none.
func (k *keyspace) beginListing(ctx context.Context, belowVersion int64) (listCursor, error) {
	newest, err := k.client.ZRangeWithScores(ctx, k.versionsKey(), -1, -1).Result()
	if err != nil || len(newest) == 0 {
		return listCursor{}, err
	}

	maxScore := min(int64(newest[0].Score), versionToScore(belowVersion)-1)
	return listCursor{score: "-inf", maxScore: strconv.FormatInt(maxScore, 10)}, nil
}
