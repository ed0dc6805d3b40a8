package cascade

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// A read view is a second or more older than the parent's delete. It lacks the children that were
// inserted since, and still has those that have moved to another parent. The binlog has those
// changes, so they are kept in a delta over the view, as in multiversion concurrency control: each
// version of a row is valid from one change to the next. The delta is a queue of segments, and the
// oldest is dropped once every read view sees it.

// row holds the values of table.columns. It is never modified.
type row []source.Value

// Estimates of what Go needs beyond the bytes of the values, including the indexes.
const valueOverhead, rowOverhead = 32, 160

func (r row) size() int {
	size := rowOverhead
	for _, v := range r {
		size += valueOverhead + len(v.Bytes)
	}
	return size
}

// clone copies a row out of a decoder's buffer.
func (r row) clone() row {
	total := 0
	for _, v := range r {
		total += len(v.Bytes)
	}

	copied := make(row, len(r))
	arena := make([]byte, 0, total)
	for i, v := range r {
		arena = append(arena, v.Bytes...)
		copied[i] = source.Value{Kind: v.Kind, Bytes: arena[len(arena)-len(v.Bytes):]}
	}
	return copied
}

func (r row) pick(slots []int) row {
	picked := make(row, len(slots))
	for i, slot := range slots {
		picked[i] = r[slot]
	}
	return picked
}

func (r row) has(kind source.Kind) bool {
	return slices.ContainsFunc(r, func(v source.Value) bool { return v.Kind == kind })
}

// encode returns a text that is the same for two rows only if their values have the same bytes.
func (r row) encode() string {
	var text []byte
	for _, v := range r {
		if v.Kind == source.Null {
			text = append(text, 0)
		} else {
			text = binary.AppendUvarint(text, uint64(len(v.Bytes))+1)
			text = append(text, v.Bytes...)
		}
	}
	return string(text)
}

// rowID names a row, or a version of one, by the encoding of some columns.
type rowID struct {
	table   *table
	encoded string
}

func (t *table) idOf(r row) rowID { return rowID{t, r.pick(t.key).encode()} }

// parentID names a parent by the encoding of the columns that a link refers to.
type parentID struct {
	link    *link
	encoded string
}

// version is a row as some change has left it.
type version struct {
	row  row
	born uint64 // the number of that change; 0 for a row of a view
}

// versions is a growing set of versions, which can be searched by foreign key.
type versions struct {
	byTable map[*table][]version
	indexes map[*link]*index // built when a parent first needs one
}

// index finds the first `indexed` versions of a table by the folded value of a foreign key.
type index struct {
	indexed int
	byValue map[string][]version
}

func newVersions() *versions {
	return &versions{byTable: map[*table][]version{}, indexes: map[*link]*index{}}
}

func (vs *versions) add(t *table, v version) { vs.byTable[t] = append(vs.byTable[t], v) }

// children returns the versions whose foreign key has a folded value. ok is false if the folder has
// to ask the server first.
func (vs *versions) children(l *link, folded string, f *folder) (found []version, ok bool) {
	all := vs.byTable[l.child]
	if len(all) == 0 {
		return nil, true
	}

	x := vs.indexes[l]
	if x == nil {
		x = &index{byValue: map[string][]version{}}
		vs.indexes[l] = x
	}

	ok = true
	for _, v := range all[x.indexed:] {
		value, known := f.fold(l, v.row.pick(l.childSlots))
		if ok = ok && known; ok {
			x.byValue[value] = append(x.byValue[value], v)
			x.indexed++
		}
	}

	return x.byValue[folded], ok
}

// segmentSpan is how long a segment of the delta is written, and so the step in which it shrinks.
const segmentSpan = 500 * time.Millisecond

// deltas holds a delta for each component whose children were written since the oldest view began.
type deltas struct {
	byComponent map[*component]*delta
	total       usage
}

// usage is what a delta, or some of it, holds.
type usage struct {
	bytes   int
	parents int // in segment.emptied
}

func (ds *deltas) of(p *component) *delta {
	if ds.byComponent[p] == nil {
		ds.byComponent[p] = &delta{total: &ds.total}
	}
	return ds.byComponent[p]
}

func (ds *deltas) drop(p *component) {
	if m := ds.byComponent[p]; m != nil {
		m.dropSegments(len(m.segments))
		delete(ds.byComponent, p)
	}
}

// largest returns the component that has the most bytes.
func (ds *deltas) largest() *component {
	return slices.MaxFunc(slices.Collect(maps.Keys(ds.byComponent)), func(a, b *component) int {
		return cmp.Compare(ds.byComponent[a].bytes, ds.byComponent[b].bytes)
	})
}

// shrink is called when the cascades of the changes up to newest are found. It drops the changes up
// to seen, which every read view sees.
func (ds *deltas) shrink(newest, seen uint64) {
	for p, m := range ds.byComponent {
		if m.shrink(newest, seen); len(m.segments) == 0 {
			delete(ds.byComponent, p)
		}
	}
}

// delta holds the versions of one component's child rows that are newer than the oldest read view.
// The row changes are numbered in the order of the binlog.
type delta struct {
	segments []*segment
	bytes    int
	newest   uint64 // the number of the component's last logged change
	total    *usage // of all deltas
}

type segment struct {
	*versions

	replaced map[rowID][]uint64    // the logged updates and deletes of each row, in ascending order
	emptied  map[parentID][]uint64 // likewise, the deletes and key changes of each parent
	began    time.Time
	last     uint64 // the number of its last change; 0 while it is written
	usage
}

// grow returns the segment that is being written, and accounts for more bytes in it.
func (m *delta) grow(bytes int) *segment {
	if len(m.segments) == 0 || m.segments[len(m.segments)-1].last != 0 {
		m.segments = append(m.segments, &segment{
			versions: newVersions(),
			replaced: map[rowID][]uint64{},
			emptied:  map[parentID][]uint64{},
			began:    time.Now(),
		})
	}

	s := m.segments[len(m.segments)-1]
	s.bytes += bytes
	m.bytes += bytes
	m.total.bytes += bytes
	return s
}

func (m *delta) add(t *table, v version) { m.grow(v.row.size()).add(t, v) }

// remember notes a change that the binlog has. old is nil for an insert, and now for a delete.
func (m *delta) remember(t *table, old, now row, number uint64) {
	m.newest = number
	if now != nil {
		m.add(t, version{now.clone(), number})
	}
	if old == nil || t.key == nil {
		return
	}

	id := t.idOf(old)
	s := m.grow(rowOverhead + len(id.encoded))
	s.replaced[id] = append(s.replaced[id], number)
}

// maxEmptied bounds the parents that rememberEmptied notes. They only save work, so a purge of many
// parents must not fill the delta with them.
const maxEmptied = 50_000

// rememberEmptied notes the logged change of a parent. Its children need not be found again if the
// application keeps reusing its key.
func (m *delta) rememberEmptied(c parentChange) {
	m.newest = c.number
	if m.total.parents >= maxEmptied {
		return
	}

	id := parentID{c.link, c.old.encode()}
	s := m.grow(0)
	s.emptied[id] = append(s.emptied[id], c.number)
	s.parents++
	m.total.parents++
}

// lastEmptied returns a parent's last delete or key change before a number, or 0.
func (m *delta) lastEmptied(id parentID, number uint64) (last uint64) {
	for _, s := range m.segments {
		if next, _ := slices.BinarySearch(s.emptied[id], number); next > 0 {
			last = s.emptied[id][next-1]
		}
	}
	return last
}

// isCurrentAt reports whether a version may have been its row's newest at the time of a change.
// Only a logged change ends a version, because a cascade that we have derived may not have run.
func (m *delta) isCurrentAt(t *table, v version, number uint64) bool {
	if v.born > number {
		return false
	}

	id := t.idOf(v.row)
	return !slices.ContainsFunc(m.segments, func(s *segment) bool {
		numbers := s.replaced[id]
		next, _ := slices.BinarySearch(numbers, v.born+1)
		return next < len(numbers) && numbers[next] <= number
	})
}

func (m *delta) shrink(newest, seen uint64) {
	if n := len(m.segments); n > 0 && m.segments[n-1].last == 0 && time.Since(m.segments[n-1].began) >= segmentSpan {
		m.segments[n-1].last = newest
	}

	for len(m.segments) > 0 && m.segments[0].last != 0 && m.segments[0].last <= seen {
		m.dropSegments(1)
	}
}

func (m *delta) dropSegments(count int) {
	for _, s := range m.segments[:count] {
		m.bytes -= s.bytes
		m.total.bytes -= s.bytes
		m.total.parents -= s.parents
	}
	m.segments = slices.Delete(m.segments, 0, count)
}
