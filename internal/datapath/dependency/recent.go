package dependency

// recent is a map that forgets the entries that were not written lately. It has two halves: when
// the newer one is full, or rotate is called, the older one is dropped.
type recent[V any] struct {
	newer, older map[string]V
	bytes        int // of newer
}

const (
	// maxRecentBytes limits the memory of each half of a recent.
	maxRecentBytes = 4 << 20
	entryOverhead  = 64
)

func (r *recent[V]) get(key []byte) (value V, found bool) {
	if value, found = r.newer[string(key)]; !found {
		value, found = r.older[string(key)]
	}
	return value, found
}

// put stores a value. size is its memory, which counts again if it replaces a value.
func (r *recent[V]) put(key []byte, value V, size int) {
	if r.newer == nil || r.bytes >= maxRecentBytes {
		r.rotate()
	}

	before := len(r.newer)
	r.newer[string(key)] = value
	r.bytes += size + (len(r.newer)-before)*(len(key)+entryOverhead)
}

func (r *recent[V]) remove(key []byte) {
	delete(r.newer, string(key))
	delete(r.older, string(key))
}

func (r *recent[V]) rotate() {
	r.older = r.newer
	r.newer = map[string]V{}
	r.bytes = 0
}
