package opensearch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Index is a store's search index. It consists of the alias that applications search, and one
// engine index for each initial load or reindex.
type Index struct {
	client   *client
	alias    string
	store    string
	settings []byte // see Settings

	docValues sync.Map   // the result of hasDocValues, by generation
	metaMu    sync.Mutex // serializes _meta updates, which replace all keys
	uuids     sync.Map   // of the indexes, by generation, as first seen
	aliasMu   sync.Mutex // serializes alias updates
	outage    shardOutage
	integers  fieldCache[indexField] // see findCuttingFields
	widenings fieldCache[widening]

	added       sync.Map // see addedTo
	misdirected sync.Map // by generation, another index to which a write has gone
}

// The store finds these optional interfaces by type assertion.
var _ interface {
	target.VersionReader
	target.HashLister
	target.Prober
	target.Refresher
	target.WriteCounter
	target.VectorReader
	target.ChunkCounter
} = (*Index)(nil)

// New reads the files that the config names, without connecting. name is the store's name.
func New(cfg Config, name string) (*Index, error) {
	c, err := newClient(cfg)
	if err != nil {
		return nil, err
	}
	x := &Index{client: c, alias: cfg.Index, store: name}
	if x.settings, err = readSettings(cfg); err != nil {
		return nil, err
	}
	return x, nil
}

// Target returns the index as the target of a store.
func (ix *Index) Target() target.Target {
	return target.Target{Writer: ix, Marker: ix, Owners: ix, Reader: ix, Switch: ix, Mapper: ix, Widener: ix}
}

// Reconnect implements target.DataLossDetector.
func (ix *Index) Reconnect() { ix.client.HTTP.CloseIdleConnections() }

// indexName returns the name of the index that one initial load or reindex builds, such as
// products-20261121-103000.
func (ix *Index) indexName(generation string) string { return ix.client.cfg.indexPrefix() + generation }

func (c *Config) indexPrefix() string { return c.Index + cmp.Or(c.Separator, "-") }

const writeSuffix = "-write"

// writeAliasName returns the name of the alias through which an index is written. Writes do not use
// the index's own name: if someone had deleted the index, such a write would silently recreate it
// with guessed settings.
func (ix *Index) writeAliasName(generation string) string {
	return ix.indexName(generation) + writeSuffix
}

func quoteJSON(text string) []byte {
	quoted, _ := json.Marshal(text) // never fails for a string
	return quoted
}

// meta is the value of the key kafkasync in an index's _meta.
type meta struct {
	Mark int64 `json:"mark"`
}

// Create implements target.DataLossDetector. It creates the index for an initial load or reindex
// from the settings file, and records the owner in the index's _meta. Until the index goes live, it
// has only its write alias.
func (ix *Index) Create(ctx context.Context, generation string, owner target.Owner) error {
	columns, err := ix.columns(ctx)
	if err != nil {
		return err
	}

	body := ix.buildCreateIndexBody()
	mappings := ensureChildObject(body, "mappings")
	addColumnTypeTemplates(mappings, columns)
	ix.mapTenantField(mappings)
	ensureChildObject(mappings, "properties")["kafkasync"] = ix.metadataMapping()

	indexMeta := ensureChildObject(mappings, "_meta")
	indexMeta["kafkasync"] = meta{}
	indexMeta[ownerKey] = owner

	plan := aliasPlan{Aliases: aliases{}, Unchecked: true}
	inFile := ensureChildObject(body, "aliases")
	for name := range inFile {
		plan.Aliases[name] = ensureChildObject(inFile, name)
	}
	indexMeta[aliasesKey] = plan
	body["aliases"] = aliases{ix.writeAliasName(generation): {}}

	switch err := ix.client.Send(ctx, http.MethodPut, engine.Path(ix.indexName(generation), ""), body, nil); {
	case err == nil, engine.HasType(err, engine.IndexExists):
	case engine.StatusOf(err) == http.StatusBadRequest:
		return ix.indexCreationError(err)
	default:
		return err
	}

	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil {
		return err
	}
	// Another store or installation may have created the index, which is named after the second in
	// which its load began. The error makes the store start a reindex under a new name.
	if index.owner().IsKnownToDifferFrom(owner) {
		return target.ErrDataLost
	}

	if index.Settings.Index.DisableSequenceNumbers == "true" {
		return ix.noSequenceNumbersError()
	}

	if err := ix.rememberDeletes(ctx, index); err != nil {
		return err
	}
	if err := ix.postponeTemplateAliases(ctx, index); err != nil {
		return err
	}
	return ix.recordShards(ctx, generation)
}

// rememberDeletes keeps a gc_deletes that the user has set.
func (ix *Index) rememberDeletes(ctx context.Context, index *indexInfo) error {
	if index.Settings.Index.GCDeletes != "" {
		return nil
	}
	return ix.client.RememberDeletes(ctx, index.name)
}

func (ix *Index) indexCreationError(err error) error {
	answer, _ := errors.AsType[*engine.Error](err)
	fault := &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "the search engine cannot create an index for " + ix.alias,
		Err:   answer,
		Fix:   "fix the error that the engine reports; if the error is about settings or mappings, correct the store's settings file",
	}
	if strings.Contains(err.Error(), "data streams only") {
		fault.Fix = "the index name matches an index template for data streams: change the store's index setting in the config file"
	}
	return fault
}

// AvoidDataStreamName returns name, with the prefix "search_" if needed. Without the prefix,
// the indexes of an alias such as "logs" would match one of Elasticsearch's built-in templates for
// data streams.
func AvoidDataStreamName(name string) string {
	first, _, _ := strings.Cut(name, "-")
	if slices.Contains([]string{"logs", "metrics", "synthetics", "traces"}, first) {
		return "search_" + name
	}
	return name
}

// indexInfo holds the fields that this package needs from the response to GET /index.
type indexInfo struct {
	name string

	Aliases  aliases `json:"aliases"`
	Mappings struct {
		Meta       map[string]json.RawMessage `json:"_meta"`
		Dynamic    any                        `json:"dynamic"`
		Templates  []map[string]any           `json:"dynamic_templates"`
		Properties map[string]fieldInfo       `json:"properties"`
	} `json:"mappings"`
	Settings struct {
		Index struct {
			UUID                   string `json:"uuid"`
			GCDeletes              string `json:"gc_deletes"`
			DisableSequenceNumbers string `json:"disable_sequence_numbers"`
		} `json:"index"`
	} `json:"settings"`
}

type fieldInfo struct {
	Type       string               `json:"type"`
	Dynamic    any                  `json:"dynamic"` // a string or a bool; nil: as in the parent
	Enabled    any                  `json:"enabled"`
	DocValues  *bool                `json:"doc_values"` // nil: the default, true
	Properties map[string]fieldInfo `json:"properties"`
}

func (i *indexInfo) isCreatedByKafkasync() bool { return i.Mappings.Meta["kafkasync"] != nil }

// describeIndexes returns the indexes that a name resolves to, sorted by name.
func (ix *Index) describeIndexes(ctx context.Context, name string) ([]*indexInfo, error) {
	var answer map[string]indexInfo
	if err := ix.client.Send(ctx, http.MethodGet, engine.Path(name, ""), nil, &answer); err != nil {
		return nil, err
	}

	var all []*indexInfo
	for _, name := range slices.Sorted(maps.Keys(answer)) {
		index := answer[name]
		index.name = name
		all = append(all, &index)
	}
	return all, nil
}

// fetchIndexInfo returns the index of a generation, or target.ErrDataLost.
func (ix *Index) fetchIndexInfo(ctx context.Context, generation string) (*indexInfo, error) {
	all, err := ix.describeIndexes(ctx, ix.indexName(generation))
	if err != nil {
		return nil, err
	}
	if len(all) != 1 || all[0].name != ix.indexName(generation) {
		return nil, target.ErrDataLost
	}
	return all[0], nil
}

// putMeta sets one key of _meta. The engine replaces _meta as a whole, so the other keys are sent
// as they were read.
func (ix *Index) putMeta(ctx context.Context, index *indexInfo, key string, value any) error {
	all := map[string]any{}
	for other, kept := range index.Mappings.Meta {
		all[other] = kept
	}
	all[key] = value
	return ix.client.Send(ctx, http.MethodPut, engine.Path(index.name, "/_mapping"), map[string]any{"_meta": all}, nil)
}

// CheckAndRaiseDataLossCounter implements target.DataLossDetector with a counter in the index's
// _meta. If the counter is below least, the index was restored from a backup, and the error is
// target.ErrDataLost, as it is for a lost shard. Otherwise the counter is raised to next.
func (ix *Index) CheckAndRaiseDataLossCounter(ctx context.Context, generation string, least, next int64) error {
	ix.metaMu.Lock()
	defer ix.metaMu.Unlock()

	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil {
		return err
	}

	var ours meta
	if json.Unmarshal(index.Mappings.Meta["kafkasync"], &ours) != nil || ours.Mark < least {
		return target.ErrDataLost
	}

	// A copy on another cluster can have the latest counter, and still lack the writes that went to
	// the old cluster after the address had moved.
	if first, _ := ix.uuids.LoadOrStore(generation, index.Settings.Index.UUID); first != index.Settings.Index.UUID {
		return target.ErrDataLost
	}

	if err := checkWriteRouting(index); err != nil {
		return err
	}

	shards, err := ix.checkShards(ctx, index)
	if err != nil || ours.Mark >= next {
		return err
	}

	// A process may have died while it had removed the setting.
	if err := ix.rememberDeletes(ctx, index); err != nil {
		return err
	}

	index.Mappings.Meta[shardsKey], _ = json.Marshal(shards) // never fails for strings
	return ix.putMeta(ctx, index, "kafkasync", meta{next})
}

// TryWrite implements target.Writer, using a temporary index.
func (ix *Index) TryWrite(ctx context.Context, doc target.Document) error {
	if u, err := url.Parse(ix.client.cfg.URL); err == nil && strings.Contains(strings.ToLower(u.Hostname()), ".aoss.amazonaws.") {
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  u.Hostname() + " is Amazon OpenSearch Serverless, which has no refresh API",
			Risk:  "kafkasync could neither apply a TRUNCATE nor verify the store",
			Fix:   "use an Amazon OpenSearch Service domain instead",
		}
	}
	if _, err := ix.indexesBehindAlias(ctx); err != nil || doc.Body == nil {
		return err
	}

	return ix.inTrialIndex(ctx, commandTrial, func(generation string) error {
		return ix.tryDocument(ctx, generation, doc)
	})
}

func (ix *Index) tryDocument(ctx context.Context, generation string, doc target.Document) error {
	rejections, err := ix.Write(ctx, generation, []target.Document{doc})
	if why := rejections[doc.ID]; why != nil {
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "the search engine rejects the document " + doc.ID,
			Err:   why,
			Fix:   "change the query or the index mapping so that the field types match",
		}
	}
	if err != nil {
		return err
	}
	return ix.checkVectorsCanBeReadBack(ctx, generation, &doc)
}
