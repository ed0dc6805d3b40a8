package main

import (
	"bytes"
	"fmt"
	"io"
	"reflect"
	"strings"
	"unicode"
	"unicode/utf8"
)

// controlCharEscaper wraps the stdout and stderr of every command, and writes control characters as
// \uXXXX, which is also valid inside a JSON string. Such characters can come from row values in
// document IDs and error messages. Each Write must end at a character boundary.
type controlCharEscaper struct{ raw io.Writer }

func (e controlCharEscaper) Write(p []byte) (int, error) {
	if utf8.Valid(p) && !bytes.ContainsFunc(p, isTerminalControlChar) {
		return e.raw.Write(p)
	}

	var text strings.Builder
	for _, r := range string(p) { // invalid UTF-8 becomes U+FFFD
		if isTerminalControlChar(r) {
			fmt.Fprintf(&text, `\u%04x`, r)
		} else {
			text.WriteRune(r)
		}
	}

	if _, err := io.WriteString(e.raw, text.String()); err != nil {
		return 0, err
	}
	return len(p), nil
}

func isTerminalControlChar(r rune) bool {
	return r != '\n' && r != '\t' && (unicode.IsControl(r) || r >= utf8.RuneSelf && unicode.Is(unicode.Bidi_Control, r))
}

// unescapedWriter returns the writer underneath a controlCharEscaper, or else w. It is for
// output that must not be escaped: cursor movements, and logs, which already quote their values.
func unescapedWriter(w io.Writer) io.Writer {
	if e, ok := w.(controlCharEscaper); ok {
		return e.raw
	}
	return w
}

// escapeNewlines escapes the newlines in all strings reachable from pointer, so that a row value
// cannot forge an output line such as "All is well". Fields named Fix are skipped, because they
// hold kafkasync's own multi-line commands.
func escapeNewlines(pointer any) { escapeNewlinesInValue(reflect.ValueOf(pointer)) }

func escapeNewlinesInValue(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		if v.CanSet() && strings.Contains(v.String(), "\n") {
			v.SetString(strings.ReplaceAll(v.String(), "\n", `\n`))
		}
	case reflect.Pointer:
		escapeNewlinesInValue(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			escapeNewlinesInValue(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Type().Field(i); field.IsExported() && field.Name != "Fix" {
				escapeNewlinesInValue(v.Field(i))
			}
		}
	default:
	}
}
