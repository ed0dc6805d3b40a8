package record

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	// SampleSize is the most IDs that a Sample holds. A loss of a fifth of the documents then
	// escapes a spot check about once in 10,000 times.
	SampleSize = 64
	// minSampleSize is the size below which deletes have worn a sample out.
	minSampleSize = 48
	// maxSampledIDBytes bounds the size of a record. A search engine accepts no longer ID.
	maxSampledIDBytes = 512
)

// Sample is a uniform random sample of a generation's documents: those whose IDs have the lowest
// ranks. A rank is a hash, so neither the key's type, nor a document's age, nor how often it is
// written makes it more likely to be sampled. The samples of several processes can also be merged.
type Sample struct {
	IDs []string `json:"ids,omitempty"` // in the order of their ranks
	// Limit is the lowest rank that has not fitted; 0 while all have. A deleted document leaves its
	// place empty, because whichever document is written next is no random one.
	Limit uint64 `json:"limit,omitempty"`
	// Drawn is set once every document has had its chance, in a load or in a scan of the keys.
	Drawn bool `json:"drawn,omitempty"`
}

// SampleChange is what one process has changed in a Sample.
type SampleChange struct {
	Added   []string `json:"added,omitempty"`
	Removed []string `json:"removed,omitempty"`
	Limit   uint64   `json:"limit,omitempty"` // only with Drawn can it raise Sample.Limit
	Drawn   bool     `json:"drawn,omitempty"`
}

// rank is FNV-1a, with a final mix that spreads consecutive IDs. Stored samples depend on it.
func rank(id string) uint64 {
	hash := uint64(14695981039346656037)
	for i := range len(id) {
		hash = (hash ^ uint64(id[i])) * 1099511628211
	}

	hash = (hash ^ hash>>33) * 0xff51afd7ed558ccd
	hash = (hash ^ hash>>33) * 0xc4ceb9fe1a85ec53
	return hash ^ hash>>33
}

// CompareRanks orders IDs as a Sample prefers them.
func CompareRanks(a, b string) int {
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b))
}

// Admits reports whether the document belongs in the sample, if it exists.
func (s *Sample) Admits(id string) bool {
	return len(id) <= maxSampledIDBytes && (s.Limit == 0 || rank(id) < s.Limit)
}

// Add offers a document that exists to the sample.
func (s *Sample) Add(id string) {
	if !s.Admits(id) {
		return
	}

	at, found := slices.BinarySearchFunc(s.IDs, id, CompareRanks)
	if found {
		return
	}

	s.IDs = slices.Insert(s.IDs, at, id)
	if len(s.IDs) > SampleSize {
		s.Limit = rank(s.IDs[SampleSize])
		s.IDs = s.IDs[:SampleSize]
	}
}

// Remove drops a document that no longer exists.
func (s *Sample) Remove(id string) {
	if !s.Admits(id) {
		return
	}

	if at := slices.Index(s.IDs, id); at >= 0 {
		s.IDs = slices.Delete(s.IDs, at, at+1)
	}
}

// NeedsDraw reports whether only a scan of the keys can make the sample large and random enough.
func (s *Sample) NeedsDraw() bool {
	return !s.Drawn || s.Limit != 0 && len(s.IDs) < minSampleSize
}

// Clone returns a copy that shares nothing with s.
func (s *Sample) Clone() Sample {
	return Sample{IDs: slices.Clone(s.IDs), Limit: s.Limit, Drawn: s.Drawn}
}

// ChangesSince returns how the IDs and the limit differ from those of an earlier state.
func (s *Sample) ChangesSince(earlier *Sample) (c SampleChange) {
	if s.Limit != earlier.Limit {
		c.Limit = s.Limit
	}

	if !slices.Equal(s.IDs, earlier.IDs) {
		c.Added = slicesx.Without(s.IDs, earlier.IDs...)
		c.Removed = slicesx.Without(earlier.IDs, s.IDs...)
	}
	return c
}

// IsEmpty reports whether the change would leave any sample as it is.
func (c *SampleChange) IsEmpty() bool {
	return len(c.Added) == 0 && len(c.Removed) == 0 && c.Limit == 0 && !c.Drawn
}

// Apply merges a change into the sample. It is idempotent.
func (s *Sample) Apply(c *SampleChange) {
	lowers := c.Limit != 0 && (s.Limit == 0 || c.Limit < s.Limit)
	if c.Drawn || lowers {
		s.Limit = c.Limit
		s.Drawn = s.Drawn || c.Drawn
		s.IDs = slices.DeleteFunc(s.IDs, func(id string) bool { return !s.Admits(id) })
	}

	for _, id := range c.Removed {
		s.Remove(id)
	}

	for _, id := range c.Added {
		s.Add(id)
	}
}
