package setup

import (
	"context"
	"os"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/internal/store/worker"
)

// draftEmbed is the entry under embed that init writes.
type draftEmbed struct {
	From, URL, Model string
	HasKey           bool // EMBED_API_KEY is set
}

const draftEmbedText = `{{with .Embed}}    embed:
      - from: {{yaml .From}}
        to: embedding
        url: {{yaml .URL}}
        model: {{yaml .Model}}
        {{if not .HasKey}}# {{end}}api_key: "${EMBED_API_KEY}"
        # tokens_per_day: 50000000
{{end}}`

// draftEmbed reads the flags for embeddings; it returns nil without them.
func (i *Init) draftEmbed(kind targets.Kind) (*draftEmbed, error) {
	if i.Embed == "" && i.EmbedModel == "" {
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
	}
	return e, nil
}

// vectorsOf asks the providers for the dimensions of a store's vectors. ok is false if a provider
// fails, which check reports.
func vectorsOf(ctx context.Context, one *worker.Store) (vectors []targets.Vector, ok bool) {
	step, embeds := one.Target.Embedder.(*embedding.Step)
	if !embeds {
		return nil, true
	}
	dimensions, err := step.Try(ctx, &store.Document{})
	for i, n := range dimensions {
		vectors = append(vectors, targets.Vector{Name: one.Embed[i].To, Dimensions: n})
	}
	return vectors, err == nil
}
