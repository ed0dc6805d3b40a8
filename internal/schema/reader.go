package schema

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http"

	"github.com/kafkasync/kafkasync/internal/route"
)

// Reader shows values with a schema as JSON. It is used by one goroutine.
type Reader struct {
	client *client
	byID   map[uint32]*Schema // nil: the registry does not have it, or Parse does not read it
}

// maxRead bounds the schemas that a Reader keeps. In a topic of another program, every value may seem to have an id of its own.
const maxRead = 1000

// NewReader returns a reader. It connects to nothing.
func NewReader(cfg Config) (*Reader, error) {
	c, err := newClient(cfg)
	return &Reader{client: c, byID: map[uint32]*Schema{}}, err
}

// HasID reports whether a value begins with the id of a schema.
func HasID(value []byte) bool { return len(value) >= headerSize && value[0] == 0 }

// JSON returns a value as JSON. It returns a value as it is if that has no id of a schema, or if kafkasync has not written it.
func (r *Reader) JSON(ctx context.Context, value []byte) ([]byte, error) {
	if !HasID(value) {
		return value, nil
	}
	s, err := r.schema(ctx, binary.BigEndian.Uint32(value[1:]))
	if s == nil {
		return value, err
	}
	if text, err := s.JSON(value[headerSize:], route.Encoding{}); err == nil {
		return text, nil
	}
	return value, nil
}

func (r *Reader) schema(ctx context.Context, id uint32) (*Schema, error) {
	if s, known := r.byID[id]; known {
		return s, nil
	}
	found, err := r.client.api.SchemaByID(ctx, int(id))
	if err != nil && statusOf(err) != http.StatusNotFound {
		return nil, r.client.fault(fmt.Sprintf("fetching schema %d", id), err)
	}
	if len(r.byID) >= maxRead {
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
