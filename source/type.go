package source

// Type is a column's type, in enough detail to build a schema for a schema registry. The zero Type
// stands for a column that did not exist yet when the row was written.
type Type struct {
	Base             BaseType
	Precision, Scale int // of TypeDecimal
}

// BaseType is a Type without its precision and scale.
type BaseType uint8

// The base types. Values of TypeText and the types after it have the Kind Text, formatted as in
// docs/reference/messages.md.
const (
	TypeUnknown  BaseType = iota
	TypeInt               // Kind Int
	TypeBigInt            // Kind BigInt, below 2^63
	TypeUnsigned          // Kind BigInt, up to 2^64-1
	TypeFloat
	TypeBool
	TypeBinary
	TypeText
	TypeDecimal
	TypeDate
	TypeTime
	TypeLocalTimestamp // without a time zone
	TypeTimestamp      // in UTC
)

// HasDate reports whether t is a date or a timestamp.
func (t BaseType) HasDate() bool {
	return t == TypeDate || t == TypeLocalTimestamp || t == TypeTimestamp
}

// DecimalType returns the type of a decimal with the given precision and scale. Postgres also
// allows a numeric without a precision, or with a scale that is negative or exceeds the precision.
// No schema can describe those, so they are text.
func DecimalType(precision, scale int) Type {
	if precision < 1 || scale < 0 || scale > precision {
		return Type{Base: TypeText}
	}
	return Type{Base: TypeDecimal, Precision: precision, Scale: scale}
}
