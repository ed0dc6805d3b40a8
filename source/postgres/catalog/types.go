package catalog

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// ColumnTypes returns the column types by name, as the WAL decoder reports them.
func (t *Table) ColumnTypes(ctx context.Context, conn *pgx.Conn) (map[string]source.Type, error) {
	bases, err := BaseTypes(ctx, conn, t.UserTypes())
	if err != nil {
		return nil, err
	}
	return t.ColumnTypesGiven(bases), nil
}

// UserTypes returns the OIDs of the column types that are not built in.
func (t *Table) UserTypes() (oids []uint32) {
	for _, a := range t.Columns {
		if a.TypeOID >= FirstUserTypeOID {
			oids = append(oids, a.TypeOID)
		}
	}
	return oids
}

// ColumnTypesGiven is ColumnTypes for a caller that has the BaseTypes of t.UserTypes.
func (t *Table) ColumnTypesGiven(bases map[uint32]BaseType) map[string]source.Type {
	types := map[string]source.Type{}
	for _, a := range t.Columns {
		var precision, scale int
		// precision and scale stay 0 unless the type is numeric(p,s).
		_, _ = fmt.Sscanf(a.TypeName, "numeric(%d,%d)", &precision, &scale)
		types[a.Name] = pgoutput.TypeOf(cmp.Or(bases[a.TypeOID].OID, a.TypeOID), precision, scale)
	}
	return types
}

// FirstUserTypeOID exceeds all built-in type OIDs. pgoutput sends no Type message for a lower OID.
const FirstUserTypeOID = 10_000

// BaseType is the underlying type of a domain. Any other type is its own base type.
type BaseType struct {
	OID     uint32
	Textual bool // its binary format equals its text format, as for an enum or citext
}

const baseTypesSQL = `WITH RECURSIVE base (oid, at) AS (
		SELECT oid, oid FROM unnest($1::oid[]) made (oid)
		UNION ALL
		SELECT b.oid, t.typbasetype FROM base b JOIN pg_type t ON t.oid = b.at WHERE t.typtype = 'd')
	SELECT b.oid, t.oid, p.proname IN ('enum_send', 'citextsend')
	FROM base b JOIN pg_type t ON t.oid = b.at JOIN pg_proc p ON p.oid = t.typsend
	WHERE t.typtype <> 'd'`

// BaseTypes returns the base types of the given types. A type that was dropped, or has no binary
// form, is missing in the result.
func BaseTypes(ctx context.Context, conn *pgx.Conn, oids []uint32) (map[uint32]BaseType, error) {
	found := map[uint32]BaseType{}
	if len(oids) == 0 {
		return found, nil
	}

	rows, _ := conn.Query(ctx, baseTypesSQL, oids) // ForEachRow returns the error
	var oid uint32
	var base BaseType
	_, err := pgx.ForEachRow(rows, []any{&oid, &base.OID, &base.Textual}, func() error {
		found[oid] = base
		return nil
	})
	return found, server.Classify(err, "reading the column types")
}

// Describe returns the table's columns, their types and formats, and its default key.
func (t *Table) Describe(ctx context.Context, conn *pgx.Conn, sel source.Selector) (source.Description, error) {
	types, err := t.ColumnTypes(ctx, conn)
	d := source.Description{Definition: t.Definition(), Types: types, Forms: map[string]source.TextFormat{}}

	d.PrimaryKey = t.DefaultKey(sel)
	if x := t.NarrowestKeyIndex(); x != nil && len(d.PrimaryKey) == 0 && source.NeedsDefaultKey(sel, t.Name) {
		d.AdvisedKey = x.Columns
	}

	for _, a := range t.Columns {
		d.Forms[a.Name] = a.valueTextFormat()
		if a.TypeOID == pgtype.BPCharOID {
			d.Padded = append(d.Padded, a.Name)
		}
	}
	return d, err
}

// Definition returns the table's columns and keys.
func (t *Table) Definition() source.Definition {
	return source.Definition{Columns: t.ColumnNames(), PrimaryKey: t.PrimaryKey(), IdentityIndex: t.identityIndexColumns()}
}

// valueTextFormat returns how the column's values are formatted, or FormUnknown for types that are
// rare in keys.
func (c *Column) valueTextFormat() source.TextFormat {
	if c.Folds {
		return source.FormUnknown
	}

	switch c.TypeOID {
	case pgtype.Int2OID, pgtype.Int4OID:
		return source.FormInt
	case pgtype.Int8OID:
		return source.FormBigInt
	case pgtype.TextOID, pgtype.VarcharOID:
		return "text"
	case pgtype.BPCharOID: // "character(8)": the values are padded to their length
		return source.TextFormat(c.TypeName)
	case pgtype.NumericOID:
		// Values of "numeric(10,2)" always have two decimal places. Without a declared scale, the
		// number of decimal places varies.
		if _, scale, ok := strings.Cut(c.TypeName, ","); ok {
			return source.TextFormat("numeric " + strings.TrimSuffix(scale, ")"))
		}
	case pgtype.UUIDOID, pgtype.ByteaOID, pgtype.DateOID, pgtype.BoolOID:
		return source.TextFormat(c.TypeName)
	}
	return source.FormUnknown
}
