package delayer

import (
	"cmp"
	"slices"
)

const (
	// Each partition has two chunks of its own, so that one can be published while the next waits.
	ownChunks = 2
	ownBytes  = 16 << 20 // of all partitions together
	// For each partition there is also a spare chunk, which any partition of a bulk change can
	// borrow. With hundreds of partitions, their own chunks would make batches of a few hundred
	// messages, far smaller than those of the pipeline.
	maxSpareBytes    = 2 * batchBytes
	totalBufferBytes = ownBytes + maxSpareBytes

	minBytesPerChunk = 4 << 10
	maxBytesPerChunk = 160 << 10
	sizeOfRecord     = 160 // an estimate, used to limit the records per chunk
)

// buffers keeps the chunks of a member's partitions within totalBufferBytes.
type buffers struct {
	partitions int
	chunkBytes int             // the maximum size of a chunk
	spareBytes int             // the most that may be lent
	lent       int             // the size of the chunks that partitions hold beyond their own
	free       []*messageChunk // released chunks, which get reuses
}

// divide sizes the chunks for a number of partitions.
func (b *buffers) divide(partitions int) {
	b.partitions = partitions
	b.chunkBytes = min(max(ownBytes/ownChunks/max(1, partitions), minBytesPerChunk), maxBytesPerChunk)
	b.spareBytes = min(partitions*b.chunkBytes, maxSpareBytes)
	b.free = slices.DeleteFunc(b.free, func(c *messageChunk) bool { return c.records.Size() > b.chunkBytes })
}

func (b *buffers) chunkRecords() int { return b.chunkBytes / sizeOfRecord }

// get returns a chunk to fill, reusing a released one if possible.
func (b *buffers) get() *messageChunk {
	n := len(b.free)
	if n == 0 {
		return &messageChunk{}
	}

	c := b.free[n-1]
	b.free = b.free[:n-1]
	return c
}

// give appends a filled chunk to a partition.
func (b *buffers) give(p *partition, c *messageChunk) {
	p.chunks = append(p.chunks, c)
	if len(p.chunks) > ownChunks {
		b.lent += b.sizeOf(c)
	}
}

// countLent takes back what the partitions have released since the last call.
func (b *buffers) countLent(partitions []*partition) {
	b.lent = 0
	for _, p := range partitions {
		for _, c := range p.chunks[min(ownChunks, len(p.chunks)):] {
			b.lent += b.sizeOf(c)
		}
	}
}

// readingOrder lets the partitions that are furthest behind borrow first. Otherwise some would
// finish a bulk change early, and spend the CPU on reading their own delay messages.
func (b *buffers) readingOrder(partitions []*partition) []*partition {
	if b.lent < b.spareBytes/4 {
		return partitions
	}
	return slices.SortedFunc(slices.Values(partitions), func(p, q *partition) int { return cmp.Compare(p.newest, q.newest) })
}

// sizeOf returns the room that a chunk takes. A single large record can exceed chunkBytes.
func (b *buffers) sizeOf(c *messageChunk) int { return max(b.chunkBytes, c.records.Size()) }

// recycle keeps a chunk for reuse, unless enough are free or a large record has grown it.
func (b *buffers) recycle(c *messageChunk) {
	if c.records.Size() <= b.chunkBytes && len(b.free) < ownChunks*b.partitions+b.spareBytes/b.chunkBytes {
		b.free = append(b.free, c)
	}
}

// hasRoom reports whether a partition may read another chunk. It may borrow one only if all that
// it has read is due soon, so no partition keeps many for the length of the delay.
func (m *groupMember) hasRoom(p *partition, now clockReading) bool {
	if len(p.chunks) < ownChunks {
		return true
	}

	// A collected fetch omits the partition until its queue is read, and is slow to bring more.
	lead := sendTick
	if m.cfg.Delay >= minCollectedDelay {
		lead = urgentLead
	}

	b := &m.buffers
	return b.lent+b.chunkBytes <= b.spareBytes && p.canPublishNow() && m.isAllDueWithin(p, now, lead)
}
