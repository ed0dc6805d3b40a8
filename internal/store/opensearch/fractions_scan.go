package opensearch

import (
	"bytes"
	"math"
	"strconv"
)

// fractionScanner finds the fractions in documents. It sees every written document, so it does not
// decode them, and reuses its memory.
type fractionScanner struct {
	path    []byte // a dot and a name, with JSON's escapes, for each open object
	objects []int  // the length of path where each open object began
}

// scan calls found with the path of each number that is not whole. body must be a JSON object.
func (s *fractionScanner) scan(body []byte, found func(path []byte)) {
	s.path = s.path[:0]
	s.objects = s.objects[:0]

	var text []byte // the last string
	for i := 0; i < len(body); i++ {
		last := len(s.objects) - 1

		switch c := body[i]; {
		case c == '{':
			s.objects = append(s.objects, len(s.path))
		case last < 0:
		case c == '}':
			s.path = s.path[:s.objects[last]]
			s.objects = s.objects[:last]
		case c == '"':
			end := endOfString(body, i+1)
			text = body[i+1 : end]
			i = end
		case c == ':':
			s.path = append(append(s.path[:s.objects[last]], '.'), text...)
		case c >= '0' && c <= '9':
			number := leadingNumber(body[i:])
			if len(s.path) > 0 && isFraction(number) {
				found(s.path[1:])
			}
			i += len(number) - 1
		}
	}
}

// endOfString returns the position of the quote that ends a string, or the length of body.
func endOfString(body []byte, from int) int {
	for i := from; i < len(body); i++ {
		switch body[i] {
		case '"':
			return i
		case '\\':
			i++
		}
	}
	return len(body)
}

func leadingNumber(text []byte) []byte {
	if end := bytes.IndexAny(text, ",]} \t\r\n"); end >= 0 {
		return text[:end]
	}
	return text
}

func isFraction(number []byte) bool {
	if !bytes.ContainsAny(number, ".eE") {
		return false
	}

	f, err := strconv.ParseFloat(string(number), 64)
	return err == nil && f != math.Trunc(f)
}
