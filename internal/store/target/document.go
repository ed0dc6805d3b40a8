package target

import (
	"time"

	"github.com/cespare/xxhash/v2"
)

// Document is a document to write or delete.
type Document struct {
	ID      string // the key of the row's messages
	Version int64  // above 0 and below 2^54
	Body    []byte // a single-line JSON object; nil deletes the document

	// Vectors has one embedding for each entry under 'embed' in the store's config. Only an
	// Embedder sets Vectors and VectorState.
	Vectors     []Vector
	VectorState VectorState
}

// Hash returns the hash of a document's body. It is never 0.
func Hash(body []byte) uint64 { return xxhash.Sum64(body) | 1 }

// VectorState says whether the vectors of a document were computed from its current texts.
type VectorState uint8

// The states of a document's vectors.
const (
	VectorsCurrent VectorState = iota
	VectorsPending             // a vector is missing or outdated until the provider is available
	VectorsRefused             // the provider has refused a text, so its vector is missing
)

// ContentHashForTarget returns the hash that a target stores for the document. The hash excludes
// the vectors, so that comparisons need no embedding provider.
//
// If the provider has rejected the document's text, the result is deliberately a different hash.
// The document then never matches the query, just like any other rejected document.
func (d *Document) ContentHashForTarget() uint64 {
	if d.VectorState == VectorsRefused {
		return Hash(d.Body) ^ 2
	}
	return Hash(d.Body)
}

// NewDocuments returns documents that are yet to be loaded.
func NewDocuments(ids []string, version int64) []Document {
	docs := make([]Document, len(ids))
	for i, id := range ids {
		docs[i] = Document{ID: id, Version: version}
	}
	return docs
}

// IDs returns the IDs of docs.
func IDs(docs []Document) []string {
	ids := make([]string, len(docs))
	for i := range docs {
		ids[i] = docs[i].ID
	}
	return ids
}

// MaxLoadToWriteDelay is the longest allowed time between loading and writing a document. A target
// keeps the version of a deleted document only for a while, so a process that was frozen for longer
// could resurrect the document.
const MaxLoadToWriteDelay = time.Minute
