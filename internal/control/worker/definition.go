package worker

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// openTargetAndBuildDefinition opens the target, and builds the store's definition. The address and
// the credentials are not part of the definition, because they change no document.
func (s *Store) openTargetAndBuildDefinition(parts ExternalSystems) (err error) {
	d := record.Definition{
		Pipeline: s.Pipeline,
		Table:    s.Table,
		Query:    strings.TrimSpace(s.Query),
		Document: s.Document,
		Tenants:  s.Tenants,
	}
	if d.Topic, err = s.topic(); err != nil {
		return err
	}

	kind := targets.Named(s.Store.Target.Kind) // the parser accepts no other kind
	if kind.IDsOnly && s.Router.UsesSchemaRegistry(s.Table) {
		return &kafkasync.Fault{
			What: "the table rule for " + s.Table + " sets format, but " + kind.Name + " consumers can read only plain JSON",
			Fix:  "add a second pipeline that publishes the table to another topic, with no format setting, and use that pipeline for the store",
		}
	}

	target := s.Store.Target
	target.Columns = s.documentColumns
	target.Keys = s.Router
	if s.Document != "" { // the columns say nothing about the fields
		target.Columns = nil
	}
	if s.Tenants != nil {
		target.TenantField = s.Tenants.Field
	}
	for _, e := range s.Embed {
		target.Vectors = append(target.Vectors, e.To)
		d.Embeds = append(d.Embeds, e.ReplicatedSettings())
		if e.Chunk.Size > 0 {
			target.Chunks = append(target.Chunks, e.To)
		}
	}

	opened, err := parts.OpenTarget(kind, target, s.Name)
	if err != nil {
		return err
	}
	s.Target = opened.Target
	d.Place = opened.Place
	d.Booleans = opened.Booleans
	s.footprint = opened.Footprint
	d.InPlace = s.Target.Switch == nil
	d.Queue = s.Target.Queue != nil

	d.Hash = s.hash(&d, opened.Settings)
	s.Definition = d

	if len(s.Embed) > 0 {
		s.Target.Embedder, err = embedding.New(write.ForEmbedder(s.Target), s.Embed)
	}
	return err
}

// hash identifies all that shapes the store's documents. A change of it starts a reindex.
//
// It covers individual fields rather than whole structs. Otherwise a release that adds a struct
// field would change the hash, and reindex all stores.
func (s *Store) hash(d *record.Definition, targetSettings string) string {
	rule, _ := s.Router.Rule(s.Table)
	hash := sha256.Sum256(fmt.Appendf(nil, "%q %q %t %t",
		[]string{d.Pipeline, d.Table, d.Topic, d.Query, d.Place, targetSettings},
		rule.Key, s.Encoding.BigintAsString, s.Encoding.BinaryAsBase64))

	for _, e := range d.Embeds {
		hash = sha256.Sum256(fmt.Appendf(hash[:], "%q %d", []string{e.From, e.To, e.Model}, e.MaxBytes))
		if c := e.Chunk; c.Size > 0 {
			hash = sha256.Sum256(fmt.Appendf(hash[:], "%d %d %q", c.Size, c.Max, c.Prefix))
		}
	}
	if d.Document != "" {
		hash = sha256.Sum256(fmt.Appendf(hash[:], "document %q", d.Document))
	}
	if d.Tenants != nil {
		hash = sha256.Sum256(fmt.Appendf(hash[:], "tenants %q", d.Tenants.Field))
	}

	return hex.EncodeToString(hash[:8])
}

// checkColumns returns an error if the query's columns do not fit the settings `document` and
// `embed`.
func (s *Store) checkColumns(ctx context.Context) error {
	if len(s.Embed) == 0 && s.Document == "" {
		return nil
	}

	columns, err := s.Columns(ctx)
	if err != nil {
		return err
	}
	names := source.ColumnNames(columns)

	unknownColumn := func(reader, key, column string) error {
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("%s the column %q, which the query does not return", reader, column),
			Fix:   "set " + key + " to one of the query's columns: " + quote.Names(names),
		}
	}

	if slices.Contains(names, s.Document) { // embed reads the object's fields, which vary by row
		return nil
	}
	if s.Document != "" {
		return unknownColumn("document names", "document", s.Document)
	}

	for _, e := range s.Embed {
		switch {
		case !slices.Contains(names, e.From):
			return unknownColumn("embed reads", "from", e.From)
		case e.Chunk.Prefix != "" && !slices.Contains(names, e.Chunk.Prefix):
			return unknownColumn("embed reads", "chunk.prefix", e.Chunk.Prefix)
		case slices.Contains(names, e.To):
			return &kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  fmt.Sprintf("embed writes the field %q, which is also a column of the query", e.To),
				Fix:   "remove the column from the query, or choose another name in to",
			}
		}
	}
	return nil
}

// Columns returns the columns of the store's query.
func (s *Store) Columns(ctx context.Context) ([]source.ResultColumn, error) {
	return s.Loader.ResultColumns(ctx, s.withEncodingForTarget(s.SourceQuery()))
}

// documentLoaderFor returns a loader for the documents of q. The loader returns column values as
// JSON or as Postgres text, whichever the store's target needs.
func (s *Store) documentLoaderFor(q source.Query) source.Documents {
	return s.Loader.NewDocumentReader(s.withEncodingForTarget(q))
}

func (s *Store) withEncodingForTarget(q source.Query) source.Query {
	q.Exact = targets.Named(s.Store.Target.Kind).Exact
	return q
}

// DocumentEncoding returns the pipeline's encoding, adapted to the store's target.
func (s *Store) DocumentEncoding() route.Encoding {
	enc := s.Encoding
	enc.FiniteDates = targets.Named(s.Store.Target.Kind).FiniteDates
	return enc
}

// topic returns the topic of the store's table.
func (s *Store) topic() (string, error) {
	router := s.Router
	table := s.Table
	if s.Tenants != nil {
		return router.TenantTopic(table)
	}

	topics, err := router.Topics([]string{table})
	for _, t := range topics {
		if slices.Contains(t.Tables, table) && !router.IsUnpublishedTable(table) {
			return t.Name, nil
		}
	}

	return "", errors.Join(err, &kafkasync.Fault{
		What: "no table rule publishes " + table,
		Fix:  "remove skip: true or publish: false from the table's rule, or add this rule above the other table rules: - match: " + quote.ConfigValue(table),
	})
}
