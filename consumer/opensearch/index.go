// Package opensearch is a destination for consumer.Sync: an index in OpenSearch or Elasticsearch.
// With it, an indexer needs only a function that loads rows.
//
//	index, err := opensearch.New[int64, Product](opensearch.Config{URL: "http://search:9200", Index: "products"})
//	...
//	err = c.Run(ctx, index.Sync("public.products", loadProducts))
//
// A document is the JSON of a row, with the row's version in the field kafkasync_version. Its _id
// is the row's id as a message key has it, such as 42 or ["acme",7].
//
// The index must hold the rows of one table of one database, and nothing else: a truncate or a
// sweep concerns all its documents.
package opensearch

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/rowid"
)

// Config says where the documents go. URL and Index must be set.
type Config struct {
	URL   string // such as https://search:9200
	Index string // an index, or an alias of one index
	// Settings is the body of the request that creates the index if it does not exist:
	// {"settings": {...}, "mappings": {...}}. It does not change an existing index.
	Settings string

	Username, Password string
	APIKey             string      // Elasticsearch's encoded API key; replaces Username
	TLS                *tls.Config // for a private CA or a client certificate
	// Sign is called with each complete request and its body, as for AWS's signatures.
	Sign func(ctx context.Context, request *http.Request, body []byte) error
	// Transport sends the requests instead of the network, as consumertest.SearchEngine does in a
	// test. TLS then has no effect.
	Transport http.RoundTripper
}

// Index holds one document for each row. K is the type of the rows' ids, as for consumer.ID, and a
// Row must be a JSON object for encoding/json. An Index is safe for concurrent use.
type Index[K comparable, Row any] struct {
	cfg        Config
	client     *engine.Client
	preparedAt atomic.Pointer[time.Time]
	truncating chan struct{}         // a lock
	mapping    atomic.Pointer[field] // as of the last Scan or Read

	isRefreshDue     atomic.Bool  // see refreshSoon
	rejectionsInARow atomic.Int64 // since the last Upsert that has succeeded as a whole
}

// versionField holds a document's version, because _version cannot be searched.
const versionField = "kafkasync_version"

// New validates cfg, without connecting.
func New[K comparable, Row any](cfg Config) (*Index[K, Row], error) {
	var zero K
	_, err := rowid.Key(zero)
	if err := errors.Join(err, cfg.validate()); err != nil {
		return nil, fmt.Errorf("opensearch: %w", err)
	}

	client := &engine.Client{URL: cfg.URL, HTTP: engine.NewHTTPClient(cfg.TLS), Authorize: cfg.authorize, Explain: cfg.explain}
	if cfg.Transport != nil {
		client.HTTP.Transport = cfg.Transport
	}
	return &Index[K, Row]{cfg: cfg, client: client, truncating: make(chan struct{}, 1)}, nil
}

func (c Config) validate() error {
	var errs []error
	if u, err := url.Parse(c.URL); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		errs = append(errs, errors.New("Config.URL must be an address such as https://search:9200"))
	}

	// A pattern or a list would let a truncate find the documents of other indexes.
	if c.Index == "" || strings.ContainsAny(c.Index, `*?,:/\<>"|# `) || c.Index[0] == '_' || c.Index != strings.ToLower(c.Index) {
		errs = append(errs, fmt.Errorf("Config.Index is %q, but must be the name of one index or alias, in lower case", c.Index))
	}

	if err := json.Unmarshal([]byte(c.Settings), new(map[string]any)); c.Settings != "" && err != nil {
		errs = append(errs, fmt.Errorf("Config.Settings must be a JSON object: %w", err))
	}
	return errors.Join(errs...)
}

func (c Config) authorize(ctx context.Context, request *http.Request, body []byte) error {
	switch {
	case c.APIKey != "":
		request.Header.Set("Authorization", "ApiKey "+c.APIKey)
	case c.Username != "":
		request.SetBasicAuth(c.Username, c.Password)
	}

	if c.Sign == nil {
		return nil
	}
	return c.Sign(ctx, request, body)
}

// explain adds the fix to an error, if one is known.
func (c Config) explain(err error) error {
	if refused, ok := errors.AsType[*engine.Error](err); ok && refused.Fix(c.Index) != "" {
		return fmt.Errorf("%w; to fix: %s", err, refused.Fix(c.Index))
	}
	return err
}

// Sync returns the handler that keeps the index equal to the rows that load returns. It sets
// Isolate. See consumer.Sync for table and load.
func (ix *Index[K, Row]) Sync(table string, load func(ctx context.Context, ids []K) (map[K]Row, error)) consumer.Sync[K, Row] {
	return consumer.Sync[K, Row]{
		Table:    table,
		Load:     load,
		Upsert:   ix.Upsert,
		Delete:   ix.Delete,
		Truncate: ix.Truncate,
		Stale:    ix.Stale,
		Isolate:  true,
	}
}

// rowID returns the id of a document's row. A document that cannot be a row's shows that the index
// has another writer, whose documents must not be deleted.
func (ix *Index[K, Row]) rowID(documentID string) (K, error) {
	id, err := consumer.ID[K](&kafkasync.Message{Key: []byte(documentID)})
	if key, _ := rowid.Key(id); err != nil || key != documentID {
		return id, fmt.Errorf("the index %s has the document %q, which is not that of a row with an id of the type %T: "+
			"delete the document, or give the consumer an index of its own", ix.cfg.Index, documentID, id)
	}
	return id, nil
}
