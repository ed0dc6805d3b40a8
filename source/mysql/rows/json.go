package rows

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/source"
)

// The types of values in MySQL's binary JSON (MySQL source, sql-common/json_binary.h).
const (
	jsonSmallObject = iota
	jsonLargeObject
	jsonSmallArray
	jsonLargeArray
	jsonLiteral
	jsonInt16
	jsonUint16
	jsonInt32
	jsonUint32
	jsonInt64
	jsonUint64
	jsonDouble
	jsonString
	jsonOpaque = 15
)

// maxJSONDepth is the nesting limit that the servers impose on JSON documents.
const maxJSONDepth = 100

// decodeJSON prints a document as the server does. INSERT IGNORE turns NULL into an empty document,
// which is printed as null.
func decodeJSON(a *arena, wire []byte) (source.Value, error) {
	at := len(a.bytes)
	if len(wire) == 0 {
		a.bytes = append(a.bytes, "null"...)
		return a.valueAppendedSince(source.Text, at)
	}

	d := jsonPrinter{arena: a, budget: len(wire)}
	err := d.printValue(wire[0], wire[1:], 0)
	if err == nil && !utf8.Valid(a.bytesAppendedSince(at)) {
		err = errJSON
	}
	if err != nil {
		return source.Value{}, fmt.Errorf("decoding a JSON document of %d bytes: %w", len(wire), err)
	}

	return a.valueAppendedSince(source.Text, at)
}

// jsonPrinter prints one document.
type jsonPrinter struct {
	*arena
	// budget is the number of input bytes not yet consumed. It ends the decoding of a corrupt
	// document, whose offsets could lead to the same bytes forever.
	budget int
}

var errJSON = errors.New("the document is damaged")

// consumeByteBudget fails if more bytes are consumed than the document has.
func (p *jsonPrinter) consumeByteBudget(n int) error {
	p.budget -= n
	if p.budget < 0 {
		return errJSON
	}
	return nil
}

// printValue prints the value of the given type at the start of data. Other values may follow it.
func (p *jsonPrinter) printValue(kind byte, data []byte, depth int) error {
	switch kind {
	case jsonSmallObject, jsonLargeObject, jsonSmallArray, jsonLargeArray:
		if depth >= maxJSONDepth {
			return fmt.Errorf("the document is nested more than %d levels deep", maxJSONDepth)
		}
		return p.printContainer(kind, data, depth+1)

	case jsonString:
		text, err := p.readLengthPrefixed(data)
		if err != nil {
			return err
		}
		p.bytes = source.AppendJSONString(p.bytes, text)
		return nil

	case jsonOpaque:
		if len(data) == 0 {
			return errJSON
		}
		raw, err := p.readLengthPrefixed(data[1:])
		if err != nil {
			return err
		}
		return p.printOpaque(data[0], raw)
	}

	return p.printScalar(kind, data)
}

// printScalar prints a value of a fixed length.
func (p *jsonPrinter) printScalar(kind byte, data []byte) error {
	size := 2
	switch kind {
	case jsonLiteral:
		size = 1
	case jsonInt32, jsonUint32:
		size = 4
	case jsonInt64, jsonUint64, jsonDouble:
		size = 8
	}

	if len(data) < size {
		return errJSON
	}

	n := littleEndian(data[:size])
	unused := 64 - 8*size

	switch kind {
	case jsonLiteral:
		literals := [...]string{"null", "true", "false"}
		if n >= uint64(len(literals)) {
			return fmt.Errorf("the document contains a literal with the unknown code %d", n)
		}
		p.bytes = append(p.bytes, literals[n]...)
	case jsonInt16, jsonInt32, jsonInt64:
		p.bytes = strconv.AppendInt(p.bytes, int64(n<<unused)>>unused, 10)
	case jsonUint16, jsonUint32, jsonUint64:
		p.bytes = strconv.AppendUint(p.bytes, n, 10)
	case jsonDouble:
		p.bytes = appendJSONDouble(p.bytes, math.Float64frombits(n))
	default:
		return fmt.Errorf("the document has a value of the unknown type %d", kind)
	}

	return nil
}

// printContainer prints an object or an array. The encoding is the element count and the size in
// bytes, then the offsets and lengths of the keys, then the types and offsets of the values. Sizes
// and offsets have two bytes in a small container and four in a large one. Small values are inlined
// in place of their offsets.
func (p *jsonPrinter) printContainer(kind byte, data []byte, depth int) error {
	size := 2
	if kind == jsonLargeObject || kind == jsonLargeArray {
		size = 4
	}

	isObject := kind == jsonSmallObject || kind == jsonLargeObject
	if len(data) < 2*size {
		return errJSON
	}

	count := littleEndian(data[:size])
	whole := littleEndian(data[size : 2*size])
	if whole > uint64(len(data)) {
		return errJSON
	}
	data = data[:whole]

	keys := uint64(2 * size)
	values := uint64(2 * size)
	if isObject {
		values += count * uint64(size+2)
	}
	if head := values + count*uint64(size+1); head > whole {
		return errJSON
	}

	open := byte('[')
	closed := byte(']')
	if isObject {
		open = '{'
		closed = '}'
	}
	p.bytes = append(p.bytes, open)

	for i := range count {
		if i > 0 {
			p.bytes = append(p.bytes, ", "...)
		}
		if isObject {
			if err := p.printKey(data, data[keys+i*uint64(size+2):], size); err != nil {
				return err
			}
		}
		if err := p.printElement(data, data[values+i*uint64(size+1):][:size+1], depth); err != nil {
			return err
		}
	}

	p.bytes = append(p.bytes, closed)
	return nil
}

// printKey prints a key of an object; entry holds its offset and its length.
func (p *jsonPrinter) printKey(data, entry []byte, size int) error {
	at := littleEndian(entry[:size])
	n := littleEndian(entry[size : size+2])
	if at+n > uint64(len(data)) {
		return errJSON
	}

	if err := p.consumeByteBudget(size + 2 + int(n)); err != nil {
		return err
	}

	p.bytes = source.AppendJSONString(p.bytes, data[at:at+n])
	p.bytes = append(p.bytes, ": "...)
	return nil
}

// printElement prints one value of an object or array. entry holds the value's type, followed by
// either its offset or the inlined value.
func (p *jsonPrinter) printElement(data, entry []byte, depth int) error {
	if err := p.consumeByteBudget(len(entry)); err != nil {
		return err
	}

	kind := entry[0]
	slot := entry[1:]
	switch kind {
	case jsonLiteral, jsonInt16, jsonUint16:
		return p.printScalar(kind, slot)
	case jsonInt32, jsonUint32:
		if len(slot) == 4 {
			return p.printScalar(kind, slot)
		}
	}

	at := littleEndian(slot)
	if at > uint64(len(data)) {
		return errJSON
	}
	return p.printValue(kind, data[at:], depth)
}

// readLengthPrefixed returns the bytes that follow a varint length.
func (p *jsonPrinter) readLengthPrefixed(data []byte) ([]byte, error) {
	n, length := binary.Uvarint(data)
	if length <= 0 || n > uint64(len(data)-length) {
		return nil, errJSON
	}
	return data[length : length+int(n)], p.consumeByteBudget(int(n))
}
