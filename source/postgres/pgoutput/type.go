package pgoutput

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/source"
)

// TypeOf returns the type of a column, given the OID of its base type. precision and scale are
// those of a numeric; 0 if it has none.
func TypeOf(oid uint32, precision, scale int) source.Type {
	base := typeByOID(oid).base
	if base == source.TypeDecimal {
		return source.DecimalType(precision, scale)
	}
	return source.Type{Base: base}
}

// builtin returns the base type of a domain over a type of schema pg_catalog. For any other named
// type, it returns the entry that findType has for unlisted types.
func (n typeName) builtin() builtin {
	return findType(func(t builtin) bool { return n.schema == "" && t.name == n.name })
}

// sourceType returns the type of a column in the WAL. The WAL names a domain's base type, but not
// its precision.
func (c *column) sourceType(names map[uint32]typeName) source.Type {
	if name, custom := names[c.typeOID]; custom {
		return TypeOf(name.builtin().oid, 0, 0)
	}
	// A numeric's modifier is -1, or (precision<<16 | scale) + 4 with an 11-bit scale. The scale is
	// read as unsigned, so a negative scale exceeds any precision.
	modifier := int(c.modifier) - 4
	return TypeOf(c.typeOID, modifier>>16, modifier&0x7ff)
}

// decodeTypeMessage stores the name of a type. The server sends it before the relations that use
// the type.
func (d *Decoder) decodeTypeMessage(r *reader) {
	oid := r.uint32()
	name := typeName{schema: d.Charset.readName(r), name: d.Charset.readName(r)}
	if d.types == nil {
		d.types = map[uint32]typeName{}
	}
	d.types[oid] = name
}

// codecOf returns the codec for a column type. Neither its text decoder nor its binary decoder is
// nil. If the type's binary format is not supported, the binary decoder is
// failAndSwitchToTextFormat.
func (d *Decoder) codecOf(ctx context.Context, oid uint32) (codec, error) {
	c := codecOf(oid)
	name, custom := d.types[oid]
	if custom {
		c = name.builtin().codec
	}

	if name.schema != "" && d.Binary { // neither a built-in type nor a domain over one
		textual, err := d.Catalog.BinaryEqualsText(ctx, oid)
		if err != nil {
			return codec{}, err
		}
		if textual {
			c.binary = c.text
		}
	}

	if c.binary == nil {
		c.binary = d.failAndSwitchToTextFormat
	}
	return d.Charset.converting(c), nil
}

// failAndSwitchToTextFormat is the binary decoder of types that have none. A binary stream meets
// such a type only if the column's type has changed, either since the WAL was written or since the
// stream started. failAndSwitchToTextFormat ends the stream, and the next one uses text format.
func (d *Decoder) failAndSwitchToTextFormat(*source.Batch, []byte) (source.Value, error) {
	if d.TextOnly != nil {
		d.TextOnly.Store(true)
	}
	return source.Value{}, ErrNoBinary
}

// ErrNoBinary is the error for a column that can be decoded only from text. The stream is then
// retried in text format.
var ErrNoBinary = errors.New("the column's type can be decoded only as text, so the next attempt reads all columns as text")
