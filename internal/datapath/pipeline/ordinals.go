package pipeline

import (
	"hash/maphash"

	"github.com/kafkasync/kafkasync"
)

// maxCountedChanges bounds the memory of ordinals to about 2 MB.
const maxCountedChanges = 100_000

// ordinals sets Message.Ordinal. A consumer cannot count equal changes itself: open, paid, open in
// one transaction and its replay look like a transaction of twice the length.
//
// A run begins with a whole transaction, so a replay gets the same numbers. Only equal changes are
// counted, because the other messages of a transaction depend on the rules and on cascades.
type ordinals struct {
	seed maphash.Seed
	pos  string
	seen map[uint64]uint32 // how often the transaction has had a change, by its hash
	// uncounted numbers the changes that seen has no room for. It only needs to keep them apart.
	uncounted uint32
}

func (o *ordinals) assign(msgs []kafkasync.Message) {
	for i := range msgs {
		if m := &msgs[i]; m.Changes != nil {
			m.Ordinal = o.next(m)
		}
	}
}

func (o *ordinals) next(m *kafkasync.Message) uint32 {
	if o.seen == nil || m.Pos != o.pos {
		o.beginTransaction(m.Pos)
	}

	change := maphash.Comparable(o.seed, struct {
		table        string
		key, changes uint64
	}{m.Table, maphash.Bytes(o.seed, m.Key), maphash.Bytes(o.seed, m.Changes)})

	count, isCounted := o.seen[change]
	if !isCounted && len(o.seen) == maxCountedChanges {
		o.uncounted++
		return o.uncounted
	}

	o.seen[change] = count + 1
	return count
}

func (o *ordinals) beginTransaction(pos string) {
	const small = 1000 // clearing a large map is slow even if it is nearly empty
	if o.seen == nil || len(o.seen) > small {
		*o = ordinals{seed: maphash.MakeSeed(), seen: map[uint64]uint32{}}
	}

	clear(o.seen)
	o.pos = pos
}
