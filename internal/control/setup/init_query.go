package setup

import (
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/config"
)

// maxQueryBytes limits the size of a query, because the whole config file may not exceed 1 MiB.
const maxQueryBytes = 256 << 10

// onlyComments matches SQL without a statement.
var onlyComments = regexp.MustCompile(`^(\s|;|(--|#)[^\n]*(\n|$)|/\*([^*]|\*+[^*/])*\*+/)*$`)

// readQuery reads the file of --query, in UTF-8 or in UTF-16 with a byte order mark.
func readQuery(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", usageErrorf("cannot read the query file: %w", err)
	}
	defer func() { _ = f.Close() }() // read-only, so the error does not matter
	data, err := io.ReadAll(io.LimitReader(f, maxQueryBytes+1))
	if err != nil {
		return "", usageErrorf("cannot read the query file: %w", err)
	}
	if len(data) > maxQueryBytes {
		return "", usageErrorf("the query file %s is larger than %d KiB", path, maxQueryBytes>>10)
	}
	query := config.NormalizeTextEncoding(string(data))
	for n, line := range strings.Split(query, "\n") {
		if !utf8.ValidString(line) || strings.ContainsRune(line, 0) {
			return "", usageErrorf("%s:%d: the query file is not UTF-8 text: save it as UTF-8", path, n+1)
		}
	}
	if onlyComments.MatchString(query) {
		return "", usageErrorf("the query file %s contains no SELECT; to store all columns of the table, omit --query", path)
	}
	return query, nil
}
