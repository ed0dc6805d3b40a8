package record

import (
	"maps"
	"slices"
	"time"
)

// Embed says how one vector of a document is computed.
type Embed struct {
	From string `json:"from"` // the column with the text
	To   string `json:"to"`   // the field for the vector
	// Model is a hash of the model's name, dimensions and revision.
	Model    string `json:"model"`
	MaxBytes int    `json:"max_bytes"` // longer texts are cut
	Chunk    Chunk  `json:"chunk,omitzero"`
}

// Chunk says how a text is split into passages, which each get a vector.
type Chunk struct {
	Size   int    `json:"size"`             // in bytes; 0 if the text is not split
	Max    int    `json:"max"`              // chunks per document
	Prefix string `json:"prefix,omitempty"` // the column that is embedded before each chunk
}

// Embedding is the replicated state of a store's embeddings. It outlives a reindex, because the new
// generation reuses the vectors of the previous generation.
type Embedding struct {
	// Probes holds a fingerprint of each embedding model, keyed by Embed.Model. The fingerprint is
	// computed from the vector that the model returned for a fixed text when it was first used.
	Probes map[string][]byte `json:"probes,omitempty"`
	// Spent counts the embedding tokens that were used on the date Day, by vector field. Only
	// fields with a daily limit are counted.
	Spent map[string]int64 `json:"spent,omitempty"`
	Day   string           `json:"day,omitempty"`
}

// FormatUTCDate returns the UTC date of t, such as "2026-11-21". Daily token limits apply per UTC
// date.
func FormatUTCDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// recordEmbeddingUsage adds the tokens that a process has spent on embeddings, and stores the
// fingerprint of each embedding model that is used for the first time. A duplicate event counts its
// tokens twice, which only makes a daily limit stricter.
func (r *Record) recordEmbeddingUsage(e *Embedding, now time.Time) {
	state := &r.Embedding
	if len(e.Probes) > 0 {
		maps.DeleteFunc(state.Probes, func(model string, _ []byte) bool { return e.Probes[model] == nil && !r.usesModel(model) })
		probes := maps.Clone(e.Probes)
		maps.Copy(probes, state.Probes) // the first probe of a model stays
		state.Probes = probes
	}

	for field, tokens := range e.Spent {
		if day := FormatUTCDate(now); state.Day != day || state.Spent == nil {
			state.Day = day
			state.Spent = map[string]int64{}
		}
		state.Spent[field] += tokens
	}
}

func (r *Record) usesModel(model string) bool {
	return slices.ContainsFunc(r.ActiveGenerations(), func(gen *Generation) bool {
		return slices.ContainsFunc(gen.Definition.Embeds, func(e Embed) bool { return e.Model == model })
	})
}

// VectorFieldWithChangedModel returns a vector field that a reindex with the definition d would
// overwrite in place, using a different embedding model. Applications would then search a mix of
// two models' vectors. It returns "" if there is no such field.
func (r *Record) VectorFieldWithChangedModel(d *Definition) string {
	newest := r.NewestGeneration()
	if newest == nil || !d.InPlace || newest.Definition.Place != d.Place {
		return ""
	}

	for _, old := range newest.Definition.Embeds {
		replaced := slices.ContainsFunc(d.Embeds, func(e Embed) bool { return e.To == old.To && e.Model != old.Model })
		// Probes has an entry for each model that has ever embedded a text. If the old model has
		// none, as after a typo in its name, the target has no old vectors that could get mixed
		// with the new ones.
		if replaced && r.Embedding.Probes[old.Model] != nil {
			return old.To
		}
	}
	return ""
}

// EmbedCounts counts a store's work on vector embeddings.
type EmbedCounts struct {
	Tokens   uint64 `json:"tokens"`   // as reported by the provider, or else estimated
	Embedded uint64 `json:"embedded"` // texts that the provider has embedded
	Reused   uint64 `json:"reused"`   // vectors written without a request
	Cut      uint64 `json:"cut"`      // embedded texts that were longer than max_bytes or chunk.max
}

// AddDifference adds the growth of a process's counters between two reports. The counters restart
// from 0 at a reload.
func (c *EmbedCounts) AddDifference(before, now EmbedCounts) {
	if now.Tokens < before.Tokens || now.Embedded < before.Embedded || now.Reused < before.Reused || now.Cut < before.Cut {
		before = EmbedCounts{}
	}
	c.Tokens += now.Tokens - before.Tokens
	c.Embedded += now.Embedded - before.Embedded
	c.Reused += now.Reused - before.Reused
	c.Cut += now.Cut - before.Cut
}
