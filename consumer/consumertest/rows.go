package consumertest

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/rowid"
)

// WithPayload returns m with further columns after its id, as a rule's "payload" adds them. row is
// a struct that consumer.Payload reads, and WithPayload panics for others.
func WithPayload(m kafkasync.Message, row any) kafkasync.Message {
	columns, err := rowid.Columns(row)
	panicOnError(err)

	var present map[string]json.RawMessage
	panicOnError(json.Unmarshal(m.Value, &present))

	payload := slices.Clone(bytes.TrimSuffix(m.Value, []byte("}")))
	for _, c := range columns {
		if present[c.Name] == nil {
			payload = append(c.AppendName(append(payload, ',')), c.JSON...)
		}
	}

	m.Value = append(payload, '}')
	return m
}

// WithChanges returns m with the columns that differ between two states of its row, as a rule's
// "track" reports them. Row is a struct that consumer.Payload reads. For an Insert, before is
// ignored, and for a Delete, after.
func WithChanges[Row any](m kafkasync.Message, before, after Row) kafkasync.Message {
	was := trackedValues(before, m.Op != kafkasync.Created)
	is := trackedValues(after, m.Op != kafkasync.Deleted)

	var entries [][]byte
	for i, c := range was {
		if !bytes.Equal(c.JSON, is[i].JSON) {
			entries = append(entries, slices.Concat(c.AppendName(nil), []byte("["), c.JSON, []byte(","), is[i].JSON, []byte("]")))
		}
	}

	m.Changes = nil
	if len(entries) > 0 {
		m.Changes = slices.Concat([]byte("{"), bytes.Join(entries, []byte(",")), []byte("}"))
	}
	return m
}

func trackedValues(row any, exists bool) []rowid.Column {
	columns, err := rowid.Columns(row)
	panicOnError(err)

	if !exists {
		for i := range columns {
			columns[i].JSON = []byte("null")
		}
	}
	return columns
}
