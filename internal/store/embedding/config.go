// Package embedding adds vectors to the documents of a store, between loading and writing. It
// speaks OpenAI's /embeddings protocol.
//
// Each vector is stored with a hash of its model and text (target.Vector.Source). A text is sent to
// the provider only if no vector with that hash is found in the memory cache, in the stored copy of
// the document or, during a reindex, in the live index's copy.
//
// A write waits for the provider only briefly. A document whose text is not embedded by then is
// written with its previous vector, and marked as pending; the store rewrites it later.
package embedding

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// The defaults of Config.
const (
	// DefaultMaxBytes keeps a text within the 8,192-token limit of OpenAI's models, whatever the
	// language.
	DefaultMaxBytes    = 8000
	DefaultBatchSize   = 128
	DefaultConcurrency = 4
	// DefaultChunkSize is about the 256 tokens of English that the smallest models read.
	DefaultChunkSize = 1000
	DefaultMaxChunks = 1000
)

// Config is one entry under stores[].embed in the config file. A zero number means the default, or
// no limit.
type Config struct {
	From string // the column with the text
	To   string // the field for the vector; letters, digits and _ only

	URL    string `json:"-"` // without /embeddings
	APIKey string `json:"-"`
	CA     string // file with additional trusted CA certificates; optional

	Headers map[string]string `json:"-"`
	// Request holds extra fields for the body of each request. They are not part of the model's
	// hash, because most change no vector. The Probe text reveals those that do.
	Request map[string]any `json:"-"`

	Chunk record.Chunk // with its defaults filled in; zero for one vector per document

	Model      string
	Dimensions int
	Revision   string // distinguishes models that have the same name

	MaxBytes        int
	BatchSize       int // texts per request, including the probe
	Concurrency     int
	TokensPerMinute int
	TokensPerDay    int
}

// Format omits the URL and the API key.
func (c Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, c.From+" to "+c.To) }

// ReplicatedSettings returns the part of the settings that is stored in Raft with the store's
// definition.
//
// The way in which the model's hash is computed must never change. The hash is stored with every
// vector, so a different hash would make every installation embed all texts again.
func (c Config) ReplicatedSettings() record.Embed {
	hash := sha256.Sum256(fmt.Appendf(nil, "%q %d %q", c.Model, c.Dimensions, c.Revision))
	return record.Embed{
		From:     c.From,
		To:       c.To,
		Model:    hex.EncodeToString(hash[:4]),
		MaxBytes: cmp.Or(c.MaxBytes, DefaultMaxBytes),
		Chunk:    c.Chunk,
	}
}
