package sim

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

// RowFault returns the error with which a statement fails if it reads a row, or nil.
type RowFault func(id string) error

// loadWithFault loads through the real loader, which has to find out whose fault a failure is.
func (d simDocuments) loadWithFault(
	ctx context.Context, fault RowFault, keys []string, each func(int, []source.Field, error) error,
) error {
	router, err := route.New("shop", nil, route.Encoding{})
	if err != nil {
		return err
	}

	loader := documents.New(documents.Database[*faultyConn]{
		Connect: func(context.Context, source.Position) (*faultyConn, error) {
			return &faultyConn{rows: d, fault: fault}, nil
		},
		Explain:  func(err error) error { return err },
		Selector: router,
	}, documents.NoCheckpoint)
	defer loader.Close(ctx)

	return loader.NewDocumentReader(source.Query{Table: "public.items", SQL: d.query}).Load(ctx, keys, each)
}

// faultyConn is a connection and its only statement. A load calls no embedded method.
type faultyConn struct {
	documents.Conn
	documents.Statement

	rows  simDocuments
	fault RowFault
}

func (*faultyConn) Close() error                               { return nil }
func (*faultyConn) IsCloneOf(string) bool                      { return false }
func (*faultyConn) KeyKinds() []source.Kind                    { return []source.Kind{source.Int} }
func (*faultyConn) MainTableFilter() documents.MainTableFilter { return documents.MainTableFilter{} }

func (c *faultyConn) Prepare(context.Context, source.Query) (documents.Statement, error) {
	return c, c.rows.db.prepare(c.rows.query)
}

func (c *faultyConn) Next(ctx context.Context, page source.Page, rows *source.Batch) (source.Progress, error) {
	keys, _, err := c.rows.Keys(ctx, page.After, page.Limit)

	rows.Changes = nil
	for _, key := range keys {
		rows.Changes = append(rows.Changes, source.Change{New: []source.Value{{Kind: source.Int, Bytes: []byte(key)}}})
	}
	return source.Progress{}, err
}

func (c *faultyConn) Run(_ context.Context, keys []documents.Key, _ []source.Commit, found func(int, []source.Field)) error {
	ids := slicesx.Map(keys, func(key documents.Key) string { return string(key[0].Bytes) })

	return c.rows.load(ids, func(i int, fields []source.Field, _ error) error {
		if err := c.fault(ids[i]); err != nil {
			return &documents.RowError{Err: err}
		}
		found(i, fields)
		return nil
	})
}
