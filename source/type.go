package source

// Type is the type of a column, as far as a schema tells types apart. The zero Type belongs to a column that the table did
// not have yet when the row was written.
type Type struct {
	Base             Base
	Precision, Scale int // of TypeDecimal
}

// Base is a Type without its numbers.
type Base uint8

// The bases. The values of those from TypeText on have the Kind Text, spelled as in docs/messages.md.
const (
	TypeUnknown  Base = iota
	TypeInt           // Kind Int
	TypeBigInt        // Kind BigInt, below 2^63
	TypeUnsigned      // Kind BigInt, up to 2^64-1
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

// DecimalType returns the type of numbers with so many digits, of which scale follow the point. Postgres also has numbers without
// a precision, and with a scale outside of it. No schema can describe those, so they are text.
func DecimalType(precision, scale int) Type {
	if precision < 1 || scale < 0 || scale > precision {
		return Type{Base: TypeText}
	}
	return Type{Base: TypeDecimal, Precision: precision, Scale: scale}
}
