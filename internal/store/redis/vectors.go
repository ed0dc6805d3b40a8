package redis

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// A document with embedding vectors is stored as one JSON object. The fields from the query come
// first, then the vectors, and then metadata:
//
//	{"id":1,"embedding":[0.5,...],"kafkasync":{"e":{"embedding":"HASH"},"query_bytes":7}}
//
// "e" holds, for each vector, a hash of the model and the text that it was computed from.
// "query_bytes" is the length of the leading part that came from the query, here the 7 bytes before
// the first comma, so that this part can be hashed without parsing the JSON.
const (
	lengthKey   = `,"query_bytes":`
	rejectedKey = `,"refused":true`
)

func (k *keyspace) pendingVectorsKey() string { return k.prefix + metadataKeyPrefix + "pending" }

// encodeValue returns what is stored for a document.
func encodeValue(doc *target.Document) []byte {
	if len(doc.Vectors) == 0 || doc.Body == nil {
		return doc.Body
	}

	length := len(doc.Body) - len("}")
	value := doc.AppendVectors(append(slices.Clip(doc.Body[:length]), ','))
	value = doc.AppendEmbeddedTextHashes(append(value, `"kafkasync":{"e":`...))
	if doc.VectorState == target.VectorsRejected {
		value = append(value, rejectedKey...)
	}
	return append(strconv.AppendInt(append(value, lengthKey...), int64(length), 10), "}}"...)
}

// decodeValue is the inverse of encodeValue: it splits a stored value into the query's document and
// the rest. vectors is the rest as unparsed JSON, such as {"embedding":[0.5],"kafkasync":{...}}. It
// is nil if the value has no vectors.
func decodeValue(value []byte) (doc target.Document, vectors []byte) {
	digits := bytes.TrimSuffix(value, []byte("}}"))
	rest := bytes.TrimRight(digits, "0123456789")
	head, marked := bytes.CutSuffix(rest, []byte(lengthKey))
	if !marked {
		return target.Document{Body: value}, nil
	}

	length, err := strconv.Atoi(string(digits[len(rest):]))
	if err != nil || length >= len(head) || value[length] != ',' || !bytes.Contains(head[length:], []byte(`"kafkasync":{"e":`)) {
		return target.Document{Body: value}, nil
	}

	doc.Body = append(slices.Clip(value[:length]), '}')
	if bytes.HasSuffix(head, []byte(rejectedKey)) {
		doc.VectorState = target.VectorsRejected
	}
	return doc, append([]byte("{"), value[length+1:]...)
}

// Vectors implements target.VectorReader.
func (k *keyspace) Vectors(ctx context.Context, _ string, ids, fields []string, _ bool) (map[string][]target.Vector, error) {
	vectors := make(map[string][]target.Vector, len(ids))
	return vectors, k.readValuesAndScores(ctx, ids, func(id string, value []byte, _ any) {
		var values map[string]json.RawMessage
		var own struct {
			E target.VectorHashes `json:"e"`
		}
		_, object := decodeValue(value)
		if json.Unmarshal(object, &values) != nil || json.Unmarshal(values["kafkasync"], &own) != nil {
			return
		}

		for _, field := range fields {
			if v, ok := own.E.Vector(field, values[field]); ok {
				vectors[id] = append(vectors[id], v)
			}
		}
	})
}

// ListDocsAwaitingEmbedding implements target.VectorReader. It returns the IDs of up to limit
// random documents whose embedding vectors still have to be computed, and the total number of such
// documents.
func (k *keyspace) ListDocsAwaitingEmbedding(ctx context.Context, _ string, limit int) (ids []string, total int64, err error) {
	total, err = k.client.SCard(ctx, k.pendingVectorsKey()).Result()
	if err == nil && total > 0 && limit > 0 {
		ids, err = k.client.SRandMemberN(ctx, k.pendingVectorsKey(), int64(limit)).Result()
	}
	return ids, total, k.wrapWithRemedy("listing the pending vectors in", err)
}
