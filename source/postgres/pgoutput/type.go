package pgoutput

import (
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
)

// TypeOf returns the type of a column, given the OID of its base type. precision and scale are
// those of a numeric; 0 if it has none.
func TypeOf(oid uint32, precision, scale int) source.Type {
	base := source.TypeText
	switch oid {
	case pgtype.NumericOID:
		return source.DecimalType(precision, scale)
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.OIDOID, pgtype.XIDOID, pgtype.CIDOID:
		base = source.TypeInt
	case pgtype.Int8OID:
		base = source.TypeBigInt
	case xid8OID:
		base = source.TypeUnsigned
	case pgtype.Float4OID, pgtype.Float8OID:
		base = source.TypeFloat
	case pgtype.BoolOID:
		base = source.TypeBool
	case pgtype.ByteaOID:
		base = source.TypeBinary
	case pgtype.DateOID:
		base = source.TypeDate
	case pgtype.TimeOID:
		base = source.TypeTime
	case pgtype.TimestampOID:
		base = source.TypeLocalTimestamp
	case pgtype.TimestamptzOID:
		base = source.TypeTimestamp
	}
	return source.Type{Base: base}
}

// typeOf returns the type of a column in the WAL. The WAL names a domain's base type, but not its
// precision.
func (d *Decoder) typeOf(c *column) source.Type {
	if name, custom := d.types[c.typeOID]; custom {
		for _, t := range builtinTypes() {
			if name.schema == "" && t.name == name.name {
				return TypeOf(t.oid, 0, 0)
			}
		}
		return source.Type{Base: source.TypeText}
	}
	// A numeric's modifier is -1, or (precision<<16 | scale) + 4 with an 11-bit scale. The scale is
	// read as unsigned, so a negative scale exceeds any precision.
	modifier := int(c.modifier) - 4
	return TypeOf(c.typeOID, modifier>>16, modifier&0x7ff)
}
