// Package pgtabletest helps to test that every column type of a Postgres or MySQL source can be
// copied into a Postgres target table.
package pgtabletest

import (
	"context"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

const generation = "20261121-103000"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// CopyTableToTargetAndVerify copies a table into the schema "copy", creating the target table with
// the SQL that pgtable suggests. It calls inspect with the reasons for the rejected rows, by ID. It
// then checks that the target finds each row by its key, and deletes the rows.
func CopyTableToTargetAndVerify(
	t *testing.T, loader source.Loader, keys *route.Router, table string, conn *pgx.Conn, inspect func(rejected map[string]error),
) {
	t.Helper()
	ctx := t.Context()
	q := source.Query{Table: table, Exact: true}
	_, name := source.SplitName(table)
	dest, err := pgtable.New(pgtable.Config{
		URL:     conn.Config().ConnString(),
		Table:   "copy." + name,
		Keys:    keys,
		Columns: func(ctx context.Context) ([]source.ResultColumn, error) { return loader.ResultColumns(ctx, q) },
	}, "types")
	must(t, err)
	defer func() { must(t, dest.Writer.(io.Closer).Close()) }()

	_, fault := kafkasync.FaultOf(dest.Writer.TryWrite(ctx, target.Document{}))
	_, sql, _ := strings.Cut(fault.Fix, "\n")
	_, err = conn.Exec(ctx, sql)
	must(t, err)
	must(t, dest.Marker.Create(ctx, generation, target.Owner{}))

	docs := loadAllDocuments(t, loader.NewDocumentReader(q))
	rejected, err := dest.Writer.Write(ctx, generation, docs)
	must(t, err)
	inspect(rejected)

	want := map[string]uint64{}
	for _, d := range docs {
		if rejected[d.ID] == nil {
			want[d.ID] = target.Hash(d.Body)
		}
	}

	ids := slices.Sorted(maps.Keys(want))
	if got, err := dest.Reader.DocumentHashes(ctx, generation, ids); err != nil || !maps.Equal(got, want) {
		t.Errorf("%s: got the hashes %v and %v, want %v", table, got, err, want)
	}
	if got := listDocumentIDs(t, dest.Reader); !slices.Equal(got, ids) {
		t.Errorf("%s: got the IDs %.100q, want %.100q", table, got, ids)
	}

	// Empty the versions table. The rows then look as if another program had inserted them, so
	// DeleteBelowVersion must compute their document IDs from their primary keys.
	_, err = conn.Exec(ctx, "TRUNCATE "+route.BookkeepingTableNamePrefix("copy", name)+"_versions")
	must(t, err)
	must(t, dest.Writer.DeleteBelowVersion(ctx, generation, 2))
	if got := listDocumentIDs(t, dest.Reader); len(got) > 0 {
		t.Errorf("%s: got the IDs %.100q after deleting all rows", table, got)
	}
}

func loadAllDocuments(t *testing.T, documents source.Documents) []target.Document {
	t.Helper()
	const maxRows = 10_000
	ids, _, err := documents.Keys(t.Context(), "", maxRows)
	must(t, err)

	docs := make([]target.Document, len(ids))
	must(t, documents.Load(t.Context(), ids, func(i int, fields []source.Field, err error) error {
		docs[i] = (target.Document{ID: ids[i], Version: 1})
		if err == nil {
			docs[i].Body, err = route.AppendDocument(nil, fields, route.Encoding{}, nil)
		}
		return err
	}))

	if len(docs) == 0 || slices.ContainsFunc(docs, func(d target.Document) bool { return d.Body == nil }) {
		t.Fatalf("got no document for some of the keys %.100q", ids)
	}
	return docs
}

func listDocumentIDs(t *testing.T, reader target.Reader) (all []string) {
	t.Helper()
	must(t, target.NewView(reader, generation).ListBelow(t.Context(), math.MaxInt64, func(ids []string) error {
		all = append(all, ids...)
		return nil
	}))
	return slices.Sorted(slices.Values(all))
}
