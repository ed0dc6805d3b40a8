package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// vectorField matches the names that need no quoting in JSON or in a search engine's field list.
var vectorField = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_]{0,62}$`)

func embeddingConfigKeys() []string {
	return []string{
		"from", "to", "url", "api_key", "ca", "model", "dimensions", "revision",
		"max_bytes", "batch_size", "concurrency", "tokens_per_minute", "tokens_per_day",
	}
}

// readEmbeddingConfigs reads a store's `embed` list, which configures vector embeddings. Call it
// after reading the store's target.
func (r *reader) readEmbeddingConfigs(s *yamlMapping, one *Store) {
	f, ok := s.get("embed")
	if !ok {
		return
	}
	if kind, known := targets.Find(one.Target.Kind); known && !kind.Vectors {
		r.reportProblem(f.key, fmt.Sprintf("%s cannot be used with the target %s, which cannot be read back, so every write would pay for its text again",
			f.path, kind.Name), "remove embed, or use a search index, a Postgres table or Redis as the target")
		return
	}
	entries, _ := r.readList(f, "write embed: as a list, in which each entry has from, to, url and model")
	for _, entry := range entries {
		o := r.readMapping(entry, embeddingConfigKeys()...)
		e := o.readEmbeddingConfig()
		if e.To != "" && slices.ContainsFunc(one.Embed, func(other embedding.Config) bool { return other.To == e.To }) {
			r.reportProblem(o.at, fmt.Sprintf("two entries of %s write to the same field", f.path), "give each entry its own field in to")
		}
		one.Embed = append(one.Embed, e)
	}
}

func (o *yamlMapping) readEmbeddingConfig() (e embedding.Config) {
	o.requireKey("from", "name the query's column with the text, such as from: text")
	o.requireKey("to", "name the field for the vector, such as to: embedding")
	o.requireKey("url", "set the provider's address, such as url: https://api.openai.com/v1")
	o.requireKey("model", "name the model, such as model: text-embedding-3-small")
	o.readStrings(map[string]*string{"from": &e.From, "api_key": &e.APIKey, "ca": &e.CA, "model": &e.Model, "revision": &e.Revision})
	if t, ok := o.readString("to"); ok {
		if e.To = t.value; !vectorField.MatchString(e.To) || e.To == "kafkasync" || e.To == e.From {
			o.reportInvalidValue("to", t, "name a new field with up to 63 letters, digits and _, such as to: embedding")
		}
	}
	if t, ok := o.readString("url"); ok {
		if e.URL = t.value; !strings.HasPrefix(e.URL, "http://") && !strings.HasPrefix(e.URL, "https://") {
			o.r.reportProblem(t.at, joinKeyPath(o.path, "url")+" must begin with http:// or https://", "write an address such as https://api.openai.com/v1")
		}
	}
	e.Dimensions = o.readNumberInRange("dimensions", 1, 16_000)
	e.MaxBytes = o.readNumberInRange("max_bytes", 16, 1<<20)
	e.BatchSize = o.readNumberInRange("batch_size", 2, 2048)
	e.Concurrency = o.readNumberInRange("concurrency", 1, 32)
	e.TokensPerMinute, _ = o.readPositiveInt("tokens_per_minute", false)
	e.TokensPerDay, _ = o.readPositiveInt("tokens_per_day", false)
	return e
}

// readNumberInRange reads an integer and checks that least <= n <= most. It returns 0 if the key is
// missing.
func (o *yamlMapping) readNumberInRange(key string, least, most int) int {
	n, ok := o.readPositiveInt(key, false)
	if ok && (n < least || n > most) {
		t, _ := o.readString(key)
		o.reportInvalidValue(key, t, fmt.Sprintf("write a whole number from %d to %d", least, most))
	}
	return n
}
