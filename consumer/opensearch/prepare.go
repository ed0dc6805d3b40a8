package opensearch

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/engine"
)

// prepareInterval is how often the index is examined again, because an alias can move to another.
const prepareInterval = time.Minute

// description holds the fields that prepare needs from the response to GET /index.
type description struct {
	Settings map[string]json.RawMessage `json:"settings"`
	Mappings struct {
		Meta       map[string]json.RawMessage `json:"_meta"`
		Properties map[string]json.RawMessage `json:"properties"`
	} `json:"mappings"`
}

// prepare creates the index if necessary, and adds what versions need. Concurrent calls do the same
// work twice, which is harmless.
func (ix *Index[K, Row]) prepare(ctx context.Context) error {
	if at := ix.preparedAt.Load(); at != nil && time.Since(*at) < prepareInterval {
		return nil
	}

	index, err := ix.describe(ctx)
	if engine.HasType(err, engine.IndexNotFound) {
		index, err = ix.create(ctx)
	}
	if err == nil {
		err = ix.enableVersions(ctx, index)
	}
	if err != nil {
		return fmt.Errorf("preparing the index %s: %w", ix.cfg.Index, err)
	}

	ix.preparedAt.Store(new(time.Now()))
	return nil
}

func (ix *Index[K, Row]) describe(ctx context.Context) (description, error) {
	var all map[string]description
	if err := ix.client.Send(ctx, http.MethodGet, engine.Path(ix.cfg.Index, "?flat_settings=true"), nil, &all); err != nil {
		return description{}, err
	}

	for name, index := range all {
		if index.Mappings.Meta["kafkasync"] != nil {
			return description{}, fmt.Errorf("%s belongs to a store: give the consumer an index of its own", name)
		}
		if len(all) == 1 {
			return index, nil
		}
	}
	return description{}, fmt.Errorf("the alias has %d indexes, but deletes would reach only one: point it to one index", len(all))
}

func (ix *Index[K, Row]) create(ctx context.Context) (description, error) {
	body, err := withNumberTemplates(ix.cfg.Settings, reflect.TypeFor[Row]())
	if err != nil {
		return description{}, err
	}

	err = ix.client.Send(ctx, http.MethodPut, engine.Path(ix.cfg.Index, ""), body, nil)
	if err != nil && !engine.HasType(err, engine.IndexExists) {
		return description{}, err
	}
	return ix.describe(ctx)
}

// enableVersions keeps a gc_deletes that the user has set.
func (ix *Index[K, Row]) enableVersions(ctx context.Context, index description) error {
	if index.Settings[engine.GCDeletes] == nil {
		if err := ix.client.RememberDeletes(ctx, ix.cfg.Index); err != nil {
			return err
		}
	}

	if index.Mappings.Properties[versionField] != nil {
		return nil
	}
	const mapping = `{"properties":{"` + versionField + `":{"type":"long"}}}`
	return ix.client.Send(ctx, http.MethodPut, engine.Path(ix.cfg.Index, "/_mapping"), []byte(mapping), nil)
}
