package embedding

import "sync"

const (
	// cacheBytes limits each of the cache's two maps, fresh and stale. Each map is large enough for
	// the vectors of all writes in progress, so retrying a failed write needs no provider request.
	cacheBytes    = 16 << 20
	entryOverhead = 128
)

// cache holds recent vectors, keyed by the hash of model and text (text.source). It also tracks the
// texts that are being embedded, so that concurrent writes of the same text share one provider
// request. During a reindex, for example, each text is written to both the old and the new index.
type cache struct {
	mu           sync.Mutex
	fresh, stale map[string][]byte
	size         int // of fresh
	inFlight     map[string]inFlightText
}

// inFlightText is a text that some write is embedding. Its results may be read once done is closed.
type inFlightText struct {
	*text
	done <-chan struct{}
}

func (c *cache) cachedVector(textHash string) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cachedVectorLocked(textHash)
}

func (c *cache) cachedVectorLocked(textHash string) []byte {
	if values := c.fresh[textHash]; values != nil {
		return values
	}
	return c.stale[textHash]
}

// claimTextIfNew keeps concurrent writes from sending the same text to the provider twice. If
// own is true, the caller must embed t, call storeResults, and close done. If own is false, the
// text is cached or another write is already embedding it, and f has the result once f.done is
// closed.
func (c *cache) claimTextIfNew(t *text, done <-chan struct{}) (f inFlightText, own bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	t.values = c.cachedVectorLocked(t.source)
	if t.values != nil {
		return inFlightText{t, done}, false
	}
	if f, ok := c.inFlight[t.source]; ok {
		return f, false
	}

	c.inFlight[t.source] = inFlightText{t, done}
	return inFlightText{t, done}, true
}

func (c *cache) storeResults(texts []*text) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, t := range texts {
		delete(c.inFlight, t.source)
		if t.values == nil {
			continue
		}

		if c.fresh == nil || c.size >= cacheBytes {
			c.stale, c.fresh = c.fresh, map[string][]byte{}
			c.size = 0
		}
		c.fresh[t.source] = t.values
		c.size = c.size + cap(t.values) + entryOverhead
	}
}
