package config

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/goccy/go-yaml/ast"

	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// vectorField matches the names that need no quoting in JSON or in a search engine's field list.
var vectorField = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_]{0,62}$`)

var headerName = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

// readEmbeddingConfigs reads a store's `embed` list, which configures vector embeddings. Call it
// after reading the store's target.
func (r *reader) readEmbeddingConfigs(s *yamlMapping, one *Store) {
	f, ok := s.get("embed")
	if !ok {
		return
	}

	kind, known := targets.Find(one.Target.Kind)
	if known && !kind.Vectors {
		r.reportProblem(f.key, fmt.Sprintf("%s cannot be used with the target %s, which cannot be read back, "+
			"so every write would pay for its text again", f.path, kind.Name),
			"remove embed, or use a search index, a Postgres table or Redis as the target")
		return
	}

	entries, _ := r.readList(f, "write embed: as a list, in which each entry has from, to, url and model")
	for _, entry := range entries {
		o := r.readMapping(entry)
		e := o.readEmbeddingConfig()

		if e.To != "" && slices.ContainsFunc(one.Embed, func(other embedding.Config) bool { return other.To == e.To }) {
			r.reportProblem(o.at, fmt.Sprintf("two entries of %s write to the same field", f.path), "give each entry its own field in to")
		}
		if known && !kind.Chunks && e.Chunk.Size > 0 {
			r.reportProblem(o.fields["chunk"].key,
				fmt.Sprintf("%s.chunk cannot be used with the target %s, which cannot search chunks", o.path, kind.Name),
				"remove chunk, or use a search index or a Postgres table as the target")
		}
		one.Embed = append(one.Embed, e)
	}
}

func (m *yamlMapping) readEmbeddingConfig() (e embedding.Config) {
	e.From = m.readText("from")
	if t, ok := m.readString("to"); ok {
		e.To = t.value
		if !vectorField.MatchString(e.To) || e.To == "kafkasync" || e.To == e.From {
			m.reportInvalidValue("to", t, "name a new field with up to 63 letters, digits and _, such as to: embedding")
		}
	}
	if t, ok := m.readString("url"); ok {
		e.URL = t.value
		if !strings.HasPrefix(e.URL, "http://") && !strings.HasPrefix(e.URL, "https://") {
			m.r.reportProblem(t.at, joinKeyPath(m.path, "url")+" must begin with http:// or https://",
				"write an address such as https://api.openai.com/v1")
		}
	}

	e.Model = m.readText("model")
	e.Revision = m.readText("revision")
	e.APIKey = m.readText("api_key")
	e.CA = m.readText("ca")

	e.Dimensions = m.readNumber("dimensions")
	e.MaxBytes = m.readNumber("max_bytes")
	e.BatchSize = m.readNumber("batch_size")
	e.Concurrency = m.readNumber("concurrency")
	e.TokensPerMinute = m.readNumber("tokens_per_minute")
	e.TokensPerDay = m.readNumber("tokens_per_day")

	e.Headers = m.readHeaders()
	e.Request = m.readRequestFields()
	m.readChunk(&e)
	return e
}

func (m *yamlMapping) readChunk(e *embedding.Config) {
	c, ok := m.readSection("chunk")
	if !ok {
		return
	}

	e.Chunk.Size = cmp.Or(c.readNumber("size"), embedding.DefaultChunkSize)
	e.Chunk.Max = cmp.Or(c.readNumber("max"), embedding.DefaultMaxChunks)
	e.Chunk.Prefix = c.readText("prefix")

	if e.MaxBytes > 0 {
		m.r.reportProblem(c.at, m.path+" has both chunk and max_bytes", "remove max_bytes; chunk.size and chunk.max limit the text")
	}
}

func (m *yamlMapping) readHeaders() map[string]string {
	f, ok := m.get("headers")
	if !ok {
		return nil
	}

	headers := map[string]string{}
	entries, _ := m.r.readMappingEntries(f)
	for _, entry := range entries {
		entry.path = f.path // after a stray comma, the key is part of a secret
		entry.spec.kind = kindHeader
		t, _ := m.r.readScalar(entry, true)
		headers[entry.key.Value] = t.value
		if !headerName.MatchString(entry.key.Value) || strings.ContainsFunc(t.value, unicode.IsControl) {
			m.r.reportProblem(entry.key, f.path+" has an invalid HTTP header",
				"write a name of letters, digits and -, and a value on one line")
		}
	}
	return headers
}

func (m *yamlMapping) readRequestFields() map[string]any {
	f, ok := m.get("request")
	if !ok {
		return nil
	}

	fields := m.r.readJSONObject(f, 0)
	for _, name := range []string{"model", "input", "dimensions"} {
		if _, set := fields[name]; set {
			m.r.reportProblem(f.key, f.path+" cannot set the field "+name,
				"remove the field; model, from and dimensions under embed set these fields")
		}
	}
	return fields
}

func (r *reader) readJSONObject(f field, depth int) map[string]any {
	object := map[string]any{}
	entries, _ := r.readMappingEntries(f)
	for _, entry := range entries {
		object[entry.key.Value] = r.readJSONValue(entry, depth+1)
	}
	return object
}

// readJSONValue reads a value of any type, for encoding as JSON.
func (r *reader) readJSONValue(f field, depth int) any {
	const maxDepth = 8 // an alias may refer to its own parent
	if depth > maxDepth {
		r.reportAtValue(f, "a field under request is nested too deeply", fmt.Sprintf("use at most %d levels", maxDepth))
	}
	if len(r.problems) > 0 { // the value is not used; a cycle would repeat its problem on every path
		return nil
	}

	node, _ := r.resolveAliases(f.node)
	switch n := node.(type) {
	case nil, *ast.NullNode:
		return nil
	case *ast.BoolNode:
		return n.Value
	case *ast.IntegerNode:
		return n.Value
	case *ast.FloatNode:
		return n.Value
	case ast.MapNode:
		return r.readJSONObject(f, depth)
	case *ast.SequenceNode:
		list := make([]any, len(n.Values))
		for i, value := range n.Values {
			list[i] = r.readJSONValue(field{path: f.path, node: value}, depth+1)
		}
		return list
	}

	t, _ := r.readScalar(f, true)
	return t.value
}
