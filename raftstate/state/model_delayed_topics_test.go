package state

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
)

// pairKey identifies a pair.
type pairKey struct {
	topic string
	delay time.Duration
}

// pairs replays all accepted commands. The revision grows with each command that changes the
// result.
func (m *model) pairs() (pairs map[pairKey]kafkasync.Pair, named map[string][]DelayRule, revision uint64) {
	pairs, named = map[pairKey]kafkasync.Pair{}, map[string][]DelayRule{}
	for _, c := range m.accepted {
		pairsBefore, namedBefore := maps.Clone(pairs), maps.Clone(named)
		switch c := c.(type) {
		case RegisterDelayedTopic:
			k := pairKey{c.Pair.Topic, c.Pair.Delay}
			pairs[k] = mergeUse(pairs[k], c.Pair)
		case SetDelayRules:
			named[c.Member] = c.DelayRules
			maps.DeleteFunc(named, func(_ string, delayRules []DelayRule) bool { return delayRules == nil })
		case UnregisterDelayedTopic:
			delete(pairs, pairKey{c.Topic, c.Delay})
		default:
			continue
		}
		if !reflect.DeepEqual(pairs, pairsBefore) || !reflect.DeepEqual(named, namedBefore) {
			revision++
		}
	}
	return pairs, named, revision
}

// mergeUse returns the stored pair after another RegisterDelayedTopic. Topics differ only if
// both IDs are known and differ.
func mergeUse(known, now kafkasync.Pair) kafkasync.Pair {
	first := known.Topic == ""
	if first {
		return now
	}
	if known.ID != "" && now.ID != "" && known.ID != now.ID {
		now.Ends = make([]int64, len(now.Ends))
		return now
	}
	known.ID = max(known.ID, now.ID)
	return known
}

func (m *model) acceptsPair(c Command) bool {
	switch c := c.(type) {
	case RegisterDelayedTopic:
		p := c.Pair
		return p.Topic != "" && p.Delay > 0 && p.Delay == p.Delay.Truncate(time.Millisecond) &&
			slices.Min(append([]int64{0}, p.Ends...)) == 0
	case UnregisterDelayedTopic:
		pairs, _, revision := m.pairs()
		_, found := pairs[pairKey{c.Topic, c.Delay}]
		return !found || c.Revision == revision
	default:
		return true
	}
}

func byKey(pairs []kafkasync.Pair) map[pairKey]kafkasync.Pair {
	all := map[pairKey]kafkasync.Pair{}
	for _, p := range pairs {
		all[pairKey{p.Topic, p.Delay}] = p
	}
	return all
}

func randomPair(rng *rand.Rand) kafkasync.Pair {
	p := kafkasync.Pair{
		Topic: []string{"s", "t", "u"}[rng.IntN(3)],
		Delay: time.Duration(1+rng.IntN(3)) * time.Second,
		ID:    []string{"", "1", "2"}[rng.IntN(3)],
	}
	for range rng.IntN(3) {
		p.Ends = append(p.Ends, rng.Int64N(100))
	}
	switch rng.IntN(20) {
	case 0:
		p.Topic = ""
	case 1:
		p.Delay -= time.Second // 0, or another pair
	case 2:
		p.Delay++
	case 3:
		p.Ends = append(p.Ends, -1)
	}
	return p
}

func randomDelayRules(rng *rand.Rand) SetDelayRules {
	c := SetDelayRules{Member: []string{"a", "b"}[rng.IntN(2)]}
	for i := range rng.IntN(3) {
		c.DelayRules = append(c.DelayRules, DelayRule{Topics: []string{"s", "t*"}[i], Delay: time.Second})
	}
	return c
}

// randomUnregister returns a release that is mostly at the current revision of s.
func randomUnregister(rng *rand.Rand, s *State) UnregisterDelayedTopic {
	p := randomPair(rng)
	return UnregisterDelayedTopic{p.Topic, p.Delay, s.revision - uint64(rng.IntN(8)/7)}
}
