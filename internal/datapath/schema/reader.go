package schema

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

// Reader decodes schema-encoded values to JSON. It is not safe for concurrent use.
type Reader struct {
	client *client
	byID   map[uint32]*Schema // nil for an unknown or unsupported schema
}

// maxCachedSchemas bounds a Reader's cache. In a topic that another program writes, the leading
// bytes of every value may look like a different schema ID.
const maxCachedSchemas = 1000

// NewReader returns a Reader without connecting to the registry.
func NewReader(cfg Config) (*Reader, error) {
	c, err := newClient(cfg)
	return &Reader{client: c, byID: map[uint32]*Schema{}}, err
}

// HasSchemaID reports whether a value starts with a schema ID.
func HasSchemaID(value []byte) bool { return len(value) >= headerSize && value[0] == 0 }

// DecodeToJSON returns a value as JSON. A value without a schema ID, or one that kafkasync did not
// write, is returned unchanged.
func (r *Reader) DecodeToJSON(ctx context.Context, value []byte) ([]byte, error) {
	if !HasSchemaID(value) {
		return value, nil
	}

	s, err := r.schemaByID(ctx, binary.BigEndian.Uint32(value[1:]))
	if s == nil {
		return value, err
	}

	if text, err := s.DecodeToJSON(value[headerSize:], route.Encoding{}); err == nil {
		return text, nil
	}
	return value, nil
}

func (r *Reader) schemaByID(ctx context.Context, id uint32) (*Schema, error) {
	if s, known := r.byID[id]; known {
		return s, nil
	}

	found, err := r.client.api.SchemaByID(ctx, int(id))
	if err != nil && httpStatusOf(err) != http.StatusNotFound {
		return nil, r.client.wrapRequestError(fmt.Sprintf("fetching schema %d", id), err)
	}

	if len(r.byID) >= maxCachedSchemas {
		clear(r.byID)
	}
	r.byID[id] = nil
	for _, format := range []string{route.Avro, route.Protobuf, route.JSONSchema} {
		if s, ok := Parse(format, found.Schema); ok {
			r.byID[id] = s
		}
	}
	return r.byID[id], nil
}
