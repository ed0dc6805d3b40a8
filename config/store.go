package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/redis"
	"github.com/kafkasync/kafkasync/internal/store/redstream"
	"github.com/kafkasync/kafkasync/internal/store/webhook"
	"github.com/kafkasync/kafkasync/internal/typo"
)

// Store is one entry under stores: documents that kafkasync keeps equal to a query.
type Store struct {
	Name     string
	Pipeline string
	Table    string // a document for each of its rows
	Query    string // "": the row itself
	QueryAt  Place  // of the query's first character

	// Target is the key of the target: opensearch, elasticsearch, redis, redstream or http. It says which of the following is set.
	Target     string
	OpenSearch opensearch.Config
	Redis      redis.Config
	Redstream  redstream.Config
	HTTP       webhook.Config
}

// Place is a place in the file.
type Place struct {
	File         string
	Line, Column int // from 1
	// Block is set if the lines of the text stand in the file as they are, each with the same indentation.
	Block bool
}

// stores reads the stores. Their problems are kept apart: a mistake there must not keep a node from reading the log.
func (r *reader) stores(o *object, c *Config) {
	before := len(r.problems)
	defer func() {
		if found := slices.Clone(r.problems[before:]); len(found) > 0 {
			c.Stores, c.StoresProblem = nil, found
			r.problems = r.problems[:before]
		}
	}()
	const fix = "write stores: with a list below it, each entry with name, table and a target, such as opensearch"
	f, ok := o.get("stores")
	if !ok {
		return
	}
	entries, _ := r.list(f, fix)
	names := map[string]bool{}
	for _, entry := range entries {
		s := r.object(entry, "name", "pipeline", "table", "query", "opensearch", "elasticsearch", "redis", "redstream", "http")
		var one Store
		s.need("name", "name the store, such as name: search")
		if t, ok := s.text("name"); ok {
			one.Name = t.value
			switch {
			case !legalName(t.value):
				r.report(t.at, fmt.Sprintf("the name %s is not legal", t.quoted), "use 1 to 40 of a-z, A-Z, 0-9, ., _ and -, the first of them a letter or digit")
			case names[t.value]:
				r.report(t.at, fmt.Sprintf("two stores are named %s", t.quoted), "give each store a name of its own")
			}
			names[t.value] = true
		}
		one.Pipeline = r.storePipeline(s, c)
		s.need("table", "name the table, such as table: public.products: the store has a document for each of its rows")
		if t, ok := s.text("table"); ok {
			one.Table = t.value
			if !strings.Contains(t.value, ".") {
				r.report(t.at, fmt.Sprintf("the table %s has no schema", t.quoted), "write it as in status, such as public."+t.value)
			}
		}
		if t, ok := s.text("query"); ok {
			one.Query, one.QueryAt = t.value, r.placeOf(t)
		}
		r.target(s, &one)
		if at := slices.IndexFunc(c.Stores, func(other Store) bool { return other.shares(&one) }); at >= 0 {
			r.report(s.at, fmt.Sprintf("the stores %s and %s write to the same place", c.Stores[at].Name, one.Name), "give each an index, a prefix or a stream of its own")
		}
		c.Stores = append(c.Stores, one)
	}
}

// storePipeline returns the pipeline whose table a store follows.
func (r *reader) storePipeline(s *object, c *Config) string {
	var names []string
	for _, p := range c.Pipelines {
		names = append(names, p.Name)
	}
	t, ok := s.text("pipeline")
	switch {
	case !ok && len(names) == 1:
		return names[0]
	case !ok && len(names) > 1:
		s.need("pipeline", "name the pipeline that publishes the table: "+strings.Join(names, " or "))
	case ok && !slices.Contains(names, t.value):
		r.report(t.at, fmt.Sprintf("there is no pipeline %s", t.quoted), typo.Fix(t.value, names, "the pipelines are "+strings.Join(names, ", ")))
	}
	return t.value
}

// shares reports whether two stores would overwrite or delete each other's documents.
func (s *Store) shares(other *Store) bool {
	a, b, c, d := &s.Redis, &other.Redis, &s.Redstream, &other.Redstream
	return s.OpenSearch.URL != "" && s.OpenSearch.URL == other.OpenSearch.URL && s.OpenSearch.Index == other.OpenSearch.Index ||
		a.URL != "" && a.URL == b.URL && a.Prefix == b.Prefix ||
		c.URL != "" && c.URL == d.URL && c.Namespace == d.Namespace && c.Stream == d.Stream
}

// placeOf returns where a text begins in the file. That of a block (| or >) begins in the next line.
func (r *reader) placeOf(t text) Place {
	at := Place{File: r.file, Line: 1, Column: 1}
	if t.at == nil || t.at.Position == nil {
		return at
	}
	at.Line, at.Column = t.at.Position.Line, t.at.Position.Column
	switch t.at.Type {
	case token.LiteralType, token.FoldedType:
		at.Line, at.Block = at.Line+1, t.at.Type == token.LiteralType
		for _, line := range r.view.lines[min(at.Line-1, len(r.view.lines)):] {
			if indent := slices.IndexFunc(line, func(c rune) bool { return c != ' ' && c != '\r' }); indent >= 0 {
				at.Column = indent + 1
				break
			}
		}
	case token.SingleQuoteType, token.DoubleQuoteType:
		at.Column++
	default:
	}
	return at
}

// target reads the one target of a store.
func (r *reader) target(s *object, one *Store) {
	for _, key := range []string{"opensearch", "elasticsearch", "redis", "redstream", "http"} {
		f, ok := s.get(key)
		switch {
		case !ok:
			continue
		case one.Target != "":
			r.report(f.key, s.path+" names two targets", "make a store of its own for each")
			continue
		case key == "redis":
			e := r.object(f, "url", "prefix", "password", "ca")
			r.address(e, "redis://cache:6379", "redis://", "rediss://")
			e.need("prefix", `write the beginning of the keys, such as prefix: "products:"`)
			e.texts(map[string]*string{"url": &one.Redis.URL, "prefix": &one.Redis.Prefix, "password": &one.Redis.Password, "ca": &one.Redis.CA})
		case key == "redstream":
			one.Redstream = r.redstream(s, f)
		case key == "http":
			e := r.object(f, "url", "token", "ca")
			r.address(e, "https://shop/documents", "http://", "https://")
			e.texts(map[string]*string{"url": &one.HTTP.URL, "token": &one.HTTP.Token, "ca": &one.HTTP.CA})
		default:
			one.OpenSearch = r.openSearch(f)
		}
		one.Target = key
	}
	if one.Target == "" && !s.bad {
		r.report(s.at, s.path+" names no target", "write opensearch: or elasticsearch: with url and index below it, redis: with url and prefix, redstream: with url, stream and consumers, or http: with url")
	}
}

// address requires the url of a target, with one of two schemes.
func (r *reader) address(e *object, example, plain, secure string) {
	fix := "write its address, such as url: " + example
	e.need("url", fix)
	if t, ok := e.text("url"); ok && !strings.HasPrefix(t.value, plain) && !strings.HasPrefix(t.value, secure) {
		r.report(t.at, fmt.Sprintf("%s.url begins with neither %s nor %s", e.path, plain, secure), fix)
	}
}

// redstream reads the target f of the store s.
func (r *reader) redstream(s *object, f field) (cfg redstream.Config) {
	if query, ok := s.get("query"); ok {
		r.report(query.key, s.path+" has a query, but redstream gets only ids: its consumers load the rows", "remove query; for more columns in an entry, write payload: in the rule of the table")
	}
	e := r.object(f, "url", "stream", "consumers", "namespace", "shards", "max_length", "password", "ca")
	r.address(e, "redis://127.0.0.1:6379", "redis://", "rediss://")
	e.need("stream", "write the stream_name of its consumers, such as stream: products")
	e.texts(map[string]*string{"url": &cfg.URL, "stream": &cfg.Stream, "namespace": &cfg.Namespace, "password": &cfg.Password, "ca": &cfg.CA})
	const fix = "list the name of each Redstream::Consumer, such as consumers: [indexer]: an entry is deleted once all of them have read it"
	if consumers, ok := e.need("consumers", fix); ok {
		cfg.Consumers = r.columns(consumers, fix)
	}
	cfg.MaxLength, _ = e.number("max_length", false)
	if cfg.Shards, _ = e.number("shards", false); cfg.Shards > redstream.MostShards {
		t, _ := e.text("shards")
		e.cannotBe("shards", t, fmt.Sprintf("write a whole number from 1 to %d", redstream.MostShards))
	}
	return cfg
}

func (r *reader) openSearch(f field) (cfg opensearch.Config) {
	e := r.object(f, "url", "index", "settings", "username", "password", "api_key", "ca")
	r.address(e, "https://search:9200", "http://", "https://")
	e.need("index", "name the index that is searched, such as index: products")
	e.texts(map[string]*string{
		"url": &cfg.URL, "index": &cfg.Index, "settings": &cfg.Settings, "username": &cfg.Username, "password": &cfg.Password, "api_key": &cfg.APIKey, "ca": &cfg.CA,
	})
	if t, ok := e.text("index"); ok && (t.value != strings.ToLower(t.value) || strings.ContainsAny(t.value, `\/*?"<>| ,#:`) || strings.IndexAny(t.value, "-_+.") == 0) {
		r.report(t.at, fmt.Sprintf("the search engine takes no index %s", t.quoted), "use lower case, without blanks and \\/*?\"<>|,#: and not -, _, + or . at the beginning")
	}
	return cfg
}
