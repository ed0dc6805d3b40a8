package embedding

import (
	"cmp"
	"math"
	"sync"
	"time"
)

const (
	// limitAge is how long a learned limit lasts, because a quota may be raised.
	limitAge = time.Hour
	// minQuotaTokens is the smallest request that status 429 can lead to. Under a limit on requests
	// per minute, smaller requests would only slow the load.
	minQuotaTokens = 1000
)

// requestSize is the size of a request, without the Probe text.
type requestSize struct{ texts, tokens int64 }

func sizeOf(texts []*text) requestSize {
	size := requestSize{texts: int64(len(texts))}
	for _, t := range texts {
		size.tokens += EstimateTokens(t.content)
	}
	return size
}

// sizeLimit learns how large a request the provider accepts. Providers word their errors
// differently, so it goes only by which requests have succeeded.
type sizeLimit struct {
	mu       sync.Mutex
	accepted requestSize // the most texts, and the most tokens
	limit    requestSize // 0 where none is known
	learned  time.Time
}

func (l *sizeLimit) current() requestSize {
	l.mu.Lock()
	defer l.mu.Unlock()

	if time.Since(l.learned) > limitAge {
		l.accepted = requestSize{}
		l.limit = requestSize{}
		l.learned = time.Now()
	}
	return requestSize{cmp.Or(l.limit.texts, math.MaxInt), cmp.Or(l.limit.tokens, math.MaxInt64)}
}

func (l *sizeLimit) recordAccepted(size requestSize) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accepted = requestSize{max(l.accepted.texts, size.texts), max(l.accepted.tokens, size.tokens)}
}

// recordTooLarge notes a refused request whose texts were all accepted in smaller requests. It
// blames the number of texts, unless as many were accepted before.
func (l *sizeLimit) recordTooLarge(size requestSize) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.learned = time.Now()
	switch {
	case size.texts > l.accepted.texts:
		l.limit.texts = l.accepted.texts
	case size.tokens > l.accepted.tokens:
		l.limit = requestSize{tokens: l.accepted.tokens}
	default: // the provider has lowered a limit, so learn again
		l.accepted = requestSize{}
	}
}

// recordOverQuota notes that waiting has not helped a request with status 429. OpenAI never accepts
// a request above the quota of a minute. The result says whether the request must now be split.
func (l *sizeLimit) recordOverQuota(size requestSize) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	tokens := max(size.tokens/2, l.accepted.tokens, minQuotaTokens)
	if size.texts < 2 || tokens >= size.tokens {
		return false
	}

	l.limit.tokens = min(cmp.Or(l.limit.tokens, tokens), tokens)
	l.learned = time.Now()
	return true
}
