package setup

import (
	"context"
	"os"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// draftEmbed holds the embedding settings that `kafkasync init` writes under a store's embed key.
type draftEmbed struct {
	From, URL, Model string
	HasKey           bool // EMBED_API_KEY is set
	ChunkSize        int  // 0: no chunks
}

const draftEmbedText = `{{with .Embed}}    embed:
      - from: {{yaml .From}}
        to: embedding
        url: {{yaml .URL}}
        model: {{yaml .Model}}
        {{if not .HasKey}}# {{end}}api_key: "${EMBED_API_KEY}"
{{if .ChunkSize}}        chunk: {size: {{.ChunkSize}}}   # add prefix: COLUMN to embed a title with each chunk
{{end}}        # tokens_per_day: 50000000
{{end}}`

// parseEmbedFlags reads the flags for embeddings; it returns nil without them.
func (i *Init) parseEmbedFlags(kind targets.Kind) (*draftEmbed, error) {
	if i.Embed == "" && i.EmbedModel == "" && !i.EmbedChunks {
		return nil, nil
	}

	e := &draftEmbed{Model: i.EmbedModel, HasKey: os.Getenv("EMBED_API_KEY") != ""}
	e.From, e.URL, _ = strings.Cut(i.Embed, "=")
	switch {
	case e.From == "" || e.URL == "" || e.Model == "":
		return nil, usageErrorf("embeddings need both --embed COLUMN=URL and --embed-model NAME")
	case urlPassword.MatchString(e.URL):
		return nil, usageErrorf("--embed contains a password, which would be written to the config file: set EMBED_API_KEY instead")
	case !kind.Vectors:
		return nil, usageErrorf("--embed does not apply to the target %s, which cannot be read back", kind.Name)
	case i.EmbedChunks && !kind.Chunks:
		return nil, usageErrorf("--embed-chunks does not apply to the target %s, which cannot search chunks", kind.Name)
	case i.EmbedChunks:
		e.ChunkSize = embedding.DefaultChunkSize
	}
	return e, nil
}

// embeddingConfigs returns the embedding settings as they will be loaded from the config file; none
// if e is nil.
func (e *draftEmbed) embeddingConfigs() []embedding.Config {
	if e == nil {
		return nil
	}
	cfg := embedding.Config{
		From:   e.From,
		To:     "embedding",
		URL:    os.ExpandEnv(e.URL),
		APIKey: os.Getenv("EMBED_API_KEY"),
		Model:  e.Model,
	}
	if e.ChunkSize > 0 {
		cfg.Chunk.Size = e.ChunkSize
		cfg.Chunk.Max = embedding.DefaultMaxChunks
	}
	return []embedding.Config{cfg}
}

// embedSampleDocument calls a store's embedding providers, and returns a test document that
// contains only the resulting vectors. The document is empty if a provider fails.
func embedSampleDocument(ctx context.Context, one *worker.Store) (doc target.Document) {
	if step, ok := one.Target.Embedder.(*embedding.Embedder); ok && step.EmbedTrialDocument(ctx, &doc) != nil {
		return target.Document{}
	}
	return doc
}

// fetchVectorDimensions calls each embedding API of a store to learn the dimensions of its vectors.
// ok is false if a call fails; 'kafkasync check' reports that error.
func fetchVectorDimensions(ctx context.Context, one *worker.Store) (vectors []targets.Vector, ok bool) {
	for _, v := range embedSampleDocument(ctx, one).Vectors {
		vectors = append(vectors, targets.Vector{Name: v.Field, Dimensions: v.Dimensions(), Chunks: v.Chunks != nil})
	}
	return vectors, len(vectors) == len(one.Embed)
}
