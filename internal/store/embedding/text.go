package embedding

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/lib/chunk"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// text is one input for the embedding provider, with its outcome: values holds the computed vector,
// or refusal says why the provider has rejected the input. Neither is set if the provider was
// unavailable.
type text struct {
	source, content string
	wasCut          bool

	passage string // of a chunk: content without the prefix
	start   int    // see target.Chunk

	values    []byte
	rejection error
}

// extractTexts returns the texts to embed for each of a document's vector fields; none where the
// column is NULL or blank.
func (emb *Embedder) extractTexts(ctx context.Context, body []byte, embeds []record.Embed) ([][]*text, error) {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(body, &fields) // a body is an object, or nil

	texts := make([][]*text, len(embeds))
	for i, e := range embeds {
		if e.Chunk.Size > 0 {
			sections, err := emb.sectionsOf(ctx, e.From, fields[e.From])
			if err != nil {
				return nil, err
			}
			texts[i] = splitTexts(e, asText(fields[e.Chunk.Prefix]), sections)
			continue
		}

		whole := asText(fields[e.From])
		if content := truncateUTF8(whole, e.MaxBytes); strings.TrimSpace(content) != "" {
			texts[i] = []*text{{source: hashOfModelAndText(e, content), content: content, wasCut: len(content) < len(whole)}}
		}
	}
	return texts, nil
}

// asText returns the content of a string, "" for null, and the JSON of any other value.
func asText(value json.RawMessage) (s string) {
	if json.Unmarshal(value, &s) != nil {
		return string(value)
	}
	return s
}

// sectionsOf returns the elements of an array, or else the value itself.
func (emb *Embedder) sectionsOf(ctx context.Context, column string, value json.RawMessage) (sections []json.RawMessage, err error) {
	array := value
	if parser, ok := emb.reader.(target.ArrayParser); ok {
		if array, err = parser.ParseArray(ctx, column, asText(value)); err != nil {
			return nil, err
		}
	}

	if isArray := json.Unmarshal(array, &sections) == nil; !isArray {
		sections = []json.RawMessage{value}
	}
	return sections, nil
}

// splitTexts returns the chunks of all sections. Like the boundaries, the way in which the prefix
// is added must never change.
func splitTexts(e record.Embed, prefix string, sections []json.RawMessage) (texts []*text) {
	prefix = strings.TrimSpace(truncateUTF8(prefix, e.Chunk.Size/4))
	if prefix != "" {
		prefix += "\n\n"
	}

	for _, section := range sections {
		whole := asText(section)
		counted, start := 0, 0
		for at, passage := range chunk.Split(whole, e.Chunk.Size) {
			if strings.TrimSpace(passage) == "" { // Split skips only ASCII white space
				continue
			}
			if len(texts) == e.Chunk.Max {
				texts[len(texts)-1].wasCut = true
				return texts
			}

			start += utf8.RuneCountInString(whole[counted:at])
			counted = at
			content := prefix + passage
			texts = append(texts, &text{source: hashOfModelAndText(e, content), content: content, passage: passage, start: start})
		}
	}
	return texts
}

// TextToEmbed returns all the text that a document sends to the provider for one field, and whether
// it was cut.
func (emb *Embedder) TextToEmbed(ctx context.Context, body []byte, e record.Embed) (content string, wasCut bool, err error) {
	texts, err := emb.extractTexts(ctx, body, []record.Embed{e})
	if err != nil {
		return "", false, err
	}

	var all strings.Builder
	for _, t := range texts[0] {
		all.WriteString(t.content)
		wasCut = t.wasCut
	}
	return all.String(), wasCut, nil
}

// hashOfModelAndText returns the hash of the model followed by the hash of the text. It is stored
// with each vector, to tell later whether the vector can be reused.
func hashOfModelAndText(e record.Embed, content string) string {
	hash := sha256.Sum256([]byte(content))
	return e.Model + hex.EncodeToString(hash[:16])
}

// truncateUTF8 returns at most limit bytes of s, and splits no character.
func truncateUTF8(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	for limit > 0 && !utf8.RuneStart(s[limit]) {
		limit--
	}
	return s[:limit]
}
