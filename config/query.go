package config

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"
)

// maxQueryBytes limits the size of a query file. The query is replicated with the store's state.
const maxQueryBytes = 256 << 10

// onlyComments matches SQL without a statement.
var onlyComments = regexp.MustCompile(`^(\s|;|(--|#)[^\n]*(\n|$)|/\*([^*]|\*+[^*/])*\*+/)*$`)

// readStoreQuery reads query or query_file.
//
// The key query_file exists because ${file:PATH} inserts a file as it is. Normalizing that text
// would change the hash of the stores that use it, and reindex them.
func (r *reader) readStoreQuery(s *yamlMapping, one *Store) {
	if t, ok := s.readString("query"); ok {
		one.Query = t.value
		one.QueryAt = r.filePositionOf(t)
	}

	t, ok := s.readString("query_file")
	if !ok {
		return
	}
	if _, both := s.get("query"); both {
		r.reportProblem(t.at, s.path+" has both query and query_file", "remove one of them")
		return
	}

	one.QueryFile = t.value
	f, _ := s.get("query_file")
	if !r.isNeededByCLICommand(f) {
		return
	}

	// A pipe would block the reader, and could not be read again at a reload.
	var err error
	if info, statErr := os.Stat(t.value); statErr == nil && !info.Mode().IsRegular() {
		err = errors.New("it is not a regular file")
	} else {
		one.Query, one.QueryAt, err = ReadQueryFile(t.value)
	}
	if err != nil {
		r.reportProblem(t.at, fmt.Sprintf("the query file %s cannot be used: %v", t.quoted, err),
			"correct the file or its path; a relative path starts at the working directory")
	}
}

// ReadQueryFile returns the query in a file, and where it starts. The query is the same text that a
// YAML block with the file's lines yields, so moving a query between the two starts no reindex. The
// error does not name the file.
func ReadQueryFile(path string) (string, Place, error) {
	data, err := readFile(path, maxQueryBytes)
	if pathErr, ok := errors.AsType[*os.PathError](err); ok {
		err = pathErr.Err
	}
	switch {
	case err != nil:
		return "", Place{}, err
	case len(data) > maxQueryBytes:
		return "", Place{}, fmt.Errorf("it is larger than %d KiB", maxQueryBytes>>10)
	}

	text := decodeLines(data)
	lines := strings.Split(text, "\n")
	for n, line := range lines {
		if !utf8.ValidString(line) || strings.ContainsRune(line, 0) {
			return "", Place{}, fmt.Errorf("line %d is not UTF-8 text", n+1)
		}
	}
	if onlyComments.MatchString(text) {
		return "", Place{}, errors.New("it contains no SELECT")
	}

	margin := commonMargin(lines)
	for n, line := range lines {
		lines[n] = line[min(margin, len(line)):]
	}
	return strings.Join(lines, "\n"), Place{File: path, Line: 1, Column: margin + 1, Block: true}, nil
}

// commonMargin returns the number of spaces that all lines start with, apart from blank ones.
func commonMargin(lines []string) int {
	margin := maxQueryBytes
	for _, line := range lines {
		if text := strings.TrimLeft(line, " "); text != "" {
			margin = min(margin, len(line)-len(text))
		}
	}
	return margin
}
