package opensearch

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
)

// List implements target.Reader.
func (ix *Index) List(ctx context.Context, generation string, belowVersion int64, cursor string) (ids []string, next string, err error) {
	listing := engine.Listing{Index: ix.indexName(generation), VersionField: "kafkasync.v", Below: belowVersion}
	hits, next, err := ix.client.List(ctx, listing, cursor)
	for i := range hits {
		ids = append(ids, hits[i].ID)
	}
	return ids, next, err
}

// noSequenceNumbersError refuses an index that cannot be listed: elastic/elasticsearch issue 136305.
func (ix *Index) noSequenceNumbersError() error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "the search engine creates the indexes of " + ix.alias + " with index.disable_sequence_numbers",
		Risk:  "kafkasync could not list the documents, so no load, TRUNCATE or pass would end",
		Fix: "remove that setting from the store's settings file; if it comes from an index template, " +
			"set it to false in the settings file",
	}
}
