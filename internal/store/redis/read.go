package redis

import (
	"context"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// readBatchSize is how many documents are held in memory while they are hashed.
const readBatchSize = 100

// DocumentHashes implements target.Reader. It hashes the stored value itself, so a document that
// another program has changed gets a different hash, not 0 as in other targets. The hash is 0 only
// for a key that the store did not write.
func (k *keyspace) DocumentHashes(ctx context.Context, _ string, ids []string) (map[string]uint64, error) {
	hashes := make(map[string]uint64, len(ids))
	return hashes, k.readValuesAndScores(ctx, ids, func(id string, body []byte, score any) {
		switch {
		case body == nil:
		case score == nil:
			hashes[id] = 0
		default:
			doc, _ := decodeValue(body)
			hashes[id] = doc.ContentHashForTarget()
		}
	})
}

// readValuesAndScores reads the body and the version of each document, and passes them to the
// callback. The version is the ID's score in the sorted set of versions. The body or the score is
// nil if Redis does not have it.
func (k *keyspace) readValuesAndScores(ctx context.Context, ids []string, callback func(id string, body []byte, score any)) error {
	for some := range slices.Chunk(ids, readBatchSize) {
		keys := make([]string, len(some))
		members := []any{"ZMSCORE", k.versionsKey()}
		for i, id := range some {
			keys[i] = k.prefix + id
			members = append(members, id)
		}

		// Read the bodies first, then the versions. In the other order, a document written in
		// between would have a body but no version, as if another program had written it.
		pipe := k.client.Pipeline()
		bodies := pipe.MGet(ctx, keys...)
		scores := pipe.Do(ctx, members...)
		if _, err := pipe.Exec(ctx); err != nil {
			return k.wrapWithRemedy("reading documents from", err)
		}
		versions, err := scores.Slice()
		if err != nil {
			return k.wrapWithRemedy("reading document versions from", err)
		}

		for i, id := range some {
			var body []byte
			if value, exists := bodies.Val()[i].(string); exists {
				body = []byte(value)
			}
			callback(id, body, versions[i])
		}
	}
	return nil
}

// Count implements target.Reader. It counts what the store has written: see CountLost.
func (k *keyspace) Count(ctx context.Context, _ string) (int64, error) {
	n, err := k.client.ZCard(ctx, k.versionsKey()).Result()
	return n, k.wrapWithRemedy("counting the documents in", err)
}

// CountOf implements target.Reader. It looks for the documents' own keys, because the sorted
// set of versions outlasts another program's deletes.
func (k *keyspace) CountOf(ctx context.Context, _ string, ids []string) (int, error) {
	keys := slicesx.Map(ids, func(id string) string { return k.prefix + id })

	n, err := k.client.Exists(ctx, keys...).Result()
	return int(n), k.wrapWithRemedy("looking for documents in", err)
}

// Get implements target.Reader. If the sorted set has a document's version but the document's key
// is missing, another program has deleted the key.
func (k *keyspace) Get(ctx context.Context, _ string, ids []string) (docs []target.Document, err error) {
	err = k.readValuesAndScores(ctx, ids, func(id string, body []byte, score any) {
		text, _ := score.(string)
		number, err := strconv.ParseFloat(text, 64)
		if body != nil || err == nil {
			docs = append(docs, target.Document{ID: id, Version: int64(number) + 1<<53, Body: body})
		}
	})
	return docs, err
}
