package setup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadQuery_DecodesAndValidatesFile(t *testing.T) {
	for name, tt := range map[string]struct{ content, query, problem string }{
		"BOM and CRLF":       {content: "\ufeff-- é\r\nSELECT 1\r\n", query: "-- é\nSELECT 1\n"},
		"UTF-16":             {content: "\xff\xfeS\x00\xe9\x00\r\x00\n\x00", query: "Sé\n"},
		"between comments":   {content: "/* a */ SELECT 1 /* b */", query: "/* a */ SELECT 1 /* b */"},
		"empty":              {content: "", problem: "q.sql contains no SELECT"},
		"only comments":      {content: "\ufeff -- later\n/* SELECT * */;\n", problem: "q.sql contains no SELECT"},
		"Latin-1":            {content: "SELECT\n'\xe9'", problem: "q.sql:2: the query file is not UTF-8"},
		"UTF-16 without BOM": {content: "S\x00E\x00", problem: "q.sql:1: the query file is not UTF-8"},
		"too large":          {content: strings.Repeat("é", maxQueryBytes), problem: "larger than 256 KiB"},
	} {
		path := filepath.Join(t.TempDir(), "q.sql")
		if err := os.WriteFile(path, []byte(tt.content), 0o600); err != nil {
			t.Fatal(err)
		}
		query, err := readQuery(path)
		if query != tt.query || errors.As(err, new(UsageError)) != (tt.problem != "") || err != nil && !strings.Contains(err.Error(), tt.problem) {
			t.Errorf("%s: got %q, %v, want %q, %q", name, query, err, tt.query, tt.problem)
		}
	}
}
