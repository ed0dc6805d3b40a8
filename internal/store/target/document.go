package target

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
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
	VectorsCurrent  VectorState = iota
	VectorsPending              // a vector is missing or outdated until the provider is available
	VectorsRejected             // the provider has rejected a text, so its vector is missing
)

// ContentHashForTarget returns the hash that a target stores for the document. The hash excludes
// the vectors, so that comparisons need no embedding provider.
//
// If the provider has rejected the document's text, the result is deliberately a different hash.
// The document then never matches the query, just like any other rejected document.
func (d *Document) ContentHashForTarget() uint64 {
	if d.VectorState == VectorsRejected {
		return Hash(d.Body) ^ 2
	}
	return Hash(d.Body)
}

// NewDocuments returns documents that are yet to be loaded.
func NewDocuments(ids []string, version int64) []Document {
	return slicesx.Map(ids, func(id string) Document { return Document{ID: id, Version: version} })
}

// IDs returns the IDs of docs.
func IDs(docs []Document) []string {
	return slicesx.Map(docs, func(d Document) string { return d.ID })
}

// MaxLoadToWriteDelay is the longest allowed time between loading and writing a document. A target
// keeps the version of a deleted document only for a while, so a process that was frozen for longer
// could resurrect the document.
const MaxLoadToWriteDelay = time.Minute

// Vector is the embedding of one text.
type Vector struct {
	Field  string
	Values []byte // a JSON array of numbers; nil if the document has no vector in this field
	Source string // a hash, in hex, of the model and the text that Values was computed from
	// Chunks replaces Values and Source in a field with the chunk setting. There it is never nil.
	Chunks []Chunk
}

// Chunk is one passage of a long text, with its vector.
type Chunk struct {
	Vector

	Start int // how many characters precede the passage
	Text  string
}

// ChunkCounter is a VectorReader that stores chunks.
type ChunkCounter interface {
	// CountChunks returns how many chunks each document has, without reading the vectors.
	CountChunks(ctx context.Context, generation string, ids []string) (map[string]int, error)
}

// ArrayParser is a VectorReader whose documents hold every value as a string.
type ArrayParser interface {
	// ParseArray returns a value of the query's column as a JSON array; nil if it is no array.
	ParseArray(ctx context.Context, column, value string) (json.RawMessage, error)
}

// Dimensions returns the number of elements in v.Values, which must not be empty, or in the vector
// of the first chunk.
func (v Vector) Dimensions() int {
	if len(v.Chunks) > 0 {
		return v.Chunks[0].Dimensions()
	}
	return bytes.Count(v.Values, []byte(",")) + 1
}

// Size returns about how many bytes the field takes as JSON.
func (v Vector) Size() int {
	const overhead = 200
	size := overhead + len(v.Values)
	for i := range v.Chunks {
		size += v.Chunks[i].Size() + len(v.Chunks[i].Text)*5/4
	}
	return size
}

// checksum returns a hash of the signs of a vector's elements. It reveals a vector that another
// program has replaced, but survives a target's rounding and formatting. It is "" unless values is
// a one-line array of numbers that are not all 0.
func checksum(values []byte) string {
	if len(values) < 2 || values[0] != '[' || values[len(values)-1] != ']' {
		return ""
	}

	signs := make([]byte, 0, len(values)/6)
	nonzero := false
	for i, b := range values[1 : len(values)-1] {
		switch {
		case b >= '0' && b <= '9':
			nonzero = nonzero || b != '0'
		case b == ',', b == '-' && values[i] != 'e' && values[i] != 'E':
			signs = append(signs, b)
		case b != '.' && strings.IndexByte("eE+- ", b) < 0:
			return ""
		}
	}

	if !nonzero {
		return ""
	}
	return strconv.FormatUint(xxhash.Sum64(signs)>>32, 16)
}

// Hash returns what a target stores beside the chunk's vector, for ChunkVector; "" without a
// vector.
func (c *Chunk) Hash() string {
	if c.Values == nil {
		return ""
	}
	return c.Source + "-" + checksum(c.Values)
}

// ChunkVector returns the vector of a stored chunk, and whether it may be reused.
func ChunkVector(field string, values []byte, hash string) (Vector, bool) {
	source, sum, _ := strings.Cut(hash, "-")
	return Vector{Field: field, Values: values, Source: source}, sum != "" && sum == checksum(values) && json.Valid(values)
}

// AppendChunks appends the chunks as a JSON array of objects. The names of their keys begin with
// prefix, except for the vector's.
func (v Vector) AppendChunks(dst []byte, prefix, vectorKey string) []byte {
	dst = append(dst, '[')
	for i := range v.Chunks {
		if i > 0 {
			dst = append(dst, ',')
		}

		c := &v.Chunks[i]
		text, _ := json.Marshal(c.Text) // never fails for a string
		dst = fmt.Appendf(dst, `{"%[1]sindex":%[2]d,"%[1]sstart":%[3]d,"%[1]stext":%[4]s`, prefix, i, c.Start, text)
		if c.Values != nil {
			dst = append(fmt.Appendf(dst, `,"%shash":"%s","%s":`, prefix, c.Hash(), vectorKey), c.Values...)
		}
		dst = append(dst, '}')
	}
	return append(dst, ']')
}

// AppendVectors appends `"field":[...],` for each vector or list of chunks that the document has.
func (d *Document) AppendVectors(dst []byte) []byte {
	for _, v := range d.Vectors {
		if v.Values != nil {
			dst = append(append(append(append(append(dst, '"'), v.Field...), `":`...), v.Values...), ',')
		} else if len(v.Chunks) > 0 {
			dst = append(v.AppendChunks(fmt.Appendf(dst, `"%s":`, v.Field), "", "vector"), ',')
		}
	}
	return dst
}

// VectorHashes is what a target stores about the vectors of a document. Its keys are:
//
//	FIELD         Vector.Source
//	FIELD sum     see checksum; absent means unknown
//	FIELD chunks  the number of chunks
//	FIELD digest  see digestChunks
type VectorHashes map[string]string

// AppendEmbeddedTextHashes appends the document's VectorHashes as JSON.
func (d *Document) AppendEmbeddedTextHashes(dst []byte) []byte {
	dst = append(dst, '{')
	for _, v := range d.Vectors {
		if v.Values != nil {
			dst = fmt.Appendf(dst, `"%[1]s":"%[2]s","%[1]s sum":"%[3]s",`, v.Field, v.Source, checksum(v.Values))
		} else if len(v.Chunks) > 0 {
			dst = fmt.Appendf(dst, `"%[1]s chunks":"%[2]d","%[1]s digest":"%[3]s",`, v.Field, len(v.Chunks), digestChunks(v.Chunks))
		}
	}
	return append(bytes.TrimSuffix(dst, []byte(",")), '}')
}

// digestChunks reveals edited or missing chunks in a target that keeps them apart from their
// document. Package pgtable computes the same digest in SQL.
func digestChunks(chunks []Chunk) string {
	hash := sha256.New()
	for i := range chunks {
		c := &chunks[i]
		_, _ = fmt.Fprintf(hash, "%d %d %t %s", i, c.Start, c.Values != nil, c.Text) // never fails
	}
	return hex.EncodeToString(hash.Sum(nil)[:8])
}

// Vector returns the stored vector of a field, and whether it may be reused.
func (h VectorHashes) Vector(field string, values []byte) (Vector, bool) {
	v := Vector{Field: field, Values: values, Source: h[field]}
	sum := checksum(values)
	if want := h[field+" sum"]; sum == "" || want != "" && want != sum || !json.Valid(values) {
		return v, false
	}

	for other, source := range h {
		if v.Source == "" && h[other+" sum"] == sum { // the column was renamed
			v.Source = source
		}
	}
	return v, v.Source != ""
}

// CountChunks returns the number of chunks in all fields.
func (h VectorHashes) CountChunks() (total int) {
	for key, value := range h {
		if n, err := strconv.Atoi(value); err == nil && strings.HasSuffix(key, " chunks") {
			total += n
		}
	}
	return total
}
