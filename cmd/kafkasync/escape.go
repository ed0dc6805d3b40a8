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

// controlCharEscaper is the stdout and stderr of every command. Row values reach the output in
// document IDs and in the errors of targets, so it writes control characters as \uXXXX, which means
// the same inside a JSON string. Each Write must end at a character boundary.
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

// unwrapControlCharEscaper returns the writer that an escaper wraps, for our own cursor movements
// and for logs, which quote their values.
func unwrapControlCharEscaper(w io.Writer) io.Writer {
	if e, ok := w.(controlCharEscaper); ok {
		return e.raw
	}
	return w
}

// escapeNewlines rewrites the newlines in all strings reachable from pointer, so that a row value
// cannot forge a line such as "All is well". Fields named Fix keep their lines: they hold our own
// commands.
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
