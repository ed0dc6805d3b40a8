package state

import (
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// This file translates the commands and snapshots of formats 1 to 11 while they are decoded. Each
// node upgrades with another tail of the log, so the translation must be pure, and must never
// change: an old snapshot has to give the same state as the old commands that led to it.
//
// Those formats had no Put. They stored a bucket's value as the delay rules of a member named
// BUCKET/KEY. No node has a slash in its ID.

// disguisedPut is a SetDelayRules that stands for a Put.
type disguisedPut struct {
	SetDelayRules

	put Put
}

// applyDisguisedPut raises the delay revision as the SetDelayRules did. Otherwise a replay would
// reject an UnregisterDelayedTopic that was once accepted. For the same reason it has no fence.
func (s *State) applyDisguisedPut(c disguisedPut) {
	if s.buckets[c.put.Bucket][c.put.Key] != c.put.Value {
		s.put(c.put.Bucket, c.put.Key, c.put.Value)
		s.revision++
	}
}

// translateDelayRules returns the command that a decoded SetDelayRules stands for.
func translateDelayRules(c SetDelayRules) Command {
	if put, ok := undisguise(c.Member, c.DelayRules); ok {
		return disguisedPut{c, put}
	}
	return c
}

// splitBucketsFromRules completes the decoding of a snapshot of version 3 or 4.
func (s *State) splitBucketsFromRules() {
	for member, rules := range s.rulesByMember {
		if put, ok := undisguise(member, rules); ok {
			s.put(put.Bucket, put.Key, put.Value)
			delete(s.rulesByMember, member)
		}
	}
}

func undisguise(member string, rules []DelayRule) (_ Put, ok bool) {
	bucket, key, ok := strings.Cut(member, "/")
	if !ok || len(rules) == 0 {
		return Put{Bucket: bucket, Key: key}, ok
	}

	// A text followed a space, so that it matched no topic. Numbers and times were delays.
	textOf := func(rule DelayRule) string { return strings.TrimPrefix(rule.Topics, " ") }
	timeOf := func(rule DelayRule) time.Time { return time.Unix(0, int64(rule.Delay)) }

	switch bucket {
	case "paused":
		return PauseTimesBucket().Put(key, timeOf(rules[0])), true
	case "overflows":
		return SlotOverflowsBucket().Put(key, slicesx.Map(rules, timeOf)), true
	case "topics": // these texts have a space of their own
		return OldTopicsBucket().Put(key, slicesx.Map(rules, func(rule DelayRule) string { return rule.Topics })), true
	case "truncates", "horizons":
		return newTextsBucket[string](bucket).Put(key, slicesx.Map(rules, textOf)), true
	case "definitions-epoch":
		return DefinitionsEpochBucket().Put(key, uint64(rules[0].Delay)), true
	default:
		return newStringBucket(bucket).Put(key, textOf(rules[0])), true
	}
}

// DefinitionsEpochBucket exists only in format 11. It holds, for each pipeline, the last epoch
// whose lease went to a node that kept the definitions current.
func DefinitionsEpochBucket() Bucket[uint64] { return newNumberBucket("definitions-epoch") }

// KindOfOldGap returns the kind of a gap that was stored without one. The texts are those that were
// stored, so they must not follow a rewording in package source.
//
// Each of the results is guarded, even for a cascade: such a gap may have replaced any other.
func KindOfOldGap(cause string) source.GapKind {
	switch {
	case cause == "the rows that were there at the first start":
		return source.GapInitial
	case strings.HasPrefix(cause, "the table was dropped and created again"):
		return source.GapRecreated
	case strings.HasPrefix(cause, "after a migration, "):
		return source.GapMigration
	}
	return source.GapMissed
}
