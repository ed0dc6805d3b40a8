package config_test

import (
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

const storeWithoutQuery = upToStores + "  - name: s\n    table: public.products\n    http: {url: http://s}\n"

// parseStore parses a store with further keys.
func parseStore(t *testing.T, keys string) (config.Store, error) {
	t.Helper()

	cfg := mustParse(t, storeWithoutQuery+keys)
	if cfg.StoresProblem != nil {
		return config.Store{}, cfg.StoresProblem
	}
	return cfg.Stores[0], nil
}

func TestParse_DecodesAndValidatesQueryFile(t *testing.T) {
	for name, tt := range map[string]struct{ content, query, problem string }{
		"BOM and CRLF":       {content: "\ufeff-- é\r\nSELECT 1\r\n", query: "-- é\nSELECT 1\n"},
		"UTF-16":             {content: "\xff\xfeS\x00\xe9\x00\r\x00\n\x00", query: "Sé\n"},
		"between comments":   {content: "/* a */ SELECT 1 /* b */", query: "/* a */ SELECT 1 /* b */"},
		"no references":      {content: "SELECT '${A} $${B}'", query: "SELECT '${A} $${B}'"},
		"no common margin":   {content: "  SELECT 'a\nb'", query: "  SELECT 'a\nb'"},
		"empty":              {content: "", problem: "contains no SELECT"},
		"only comments":      {content: "\ufeff -- later\n/* SELECT * */;\n", problem: "contains no SELECT"},
		"Latin-1":            {content: "SELECT\n'\xe9'", problem: "line 2 is not UTF-8"},
		"UTF-16 without BOM": {content: "S\x00E\x00", problem: "line 1 is not UTF-8"},
		"too large":          {content: strings.Repeat("é", 256<<10), problem: "larger than 256 KiB"},
	} {
		s, err := parseStore(t, "    query_file: "+writeTempFile(t, tt.content))

		expect(t, name, s.Query, tt.query)
		if tt.problem != "" {
			expectError(t, name, err, tt.problem)
		} else if err != nil {
			t.Errorf("%s: got %v, want no error", name, err)
		}
	}
}

func TestParse_RejectsUnusableQueryFile(t *testing.T) {
	for keys, want := range map[string]string{
		"    query_file: /no/such.sql":               `"/no/such.sql" cannot be used: no such file`,
		"    query_file: " + os.DevNull:              "not a regular file",
		"    query_file: q.sql\n    query: SELECT 1": "both query and query_file",
	} {
		_, err := parseStore(t, keys)
		expectError(t, keys, err, want)
	}
}

func TestParse_LocatesQueryInItsFile(t *testing.T) {
	path := writeTempFile(t, "\n    SELECT\n      1\n")
	s, err := parseStore(t, "    query_file: "+path)
	if err != nil {
		t.Fatal(err)
	}

	expect(t, "place", s.QueryAt, config.Place{File: path, Line: 1, Column: 5, Block: true})
	expect(t, "watched files", s.ReferencedFilePaths(), []string{path})
}

// A store's hash covers its query without the whitespace at both ends.
func TestParse_QueryMovedToFileKeepsItsText(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }

	for range 300 {
		lines := []string{"SELECT id,"}
		for range random.IntN(5) {
			lines = append(lines, pick("", "  ", "  name, ", "\t'é: #',", "-- a remark", "    price"))
		}
		lines = append(lines, "FROM products")
		indented := func(margin, newline string) string { return margin + strings.Join(lines, newline+margin) }

		inline, err := parseStore(t, "    query: "+pick("|", "|-", "|+")+"\n"+indented("      ", "\n")+"\n")
		if err != nil {
			t.Fatal(err)
		}

		newline := pick("\n", "\r\n")
		start := pick("", "\ufeff") + pick("", newline)
		content := start + indented(pick("", "  ", "      "), newline) + pick("", newline, newline+newline)

		moved, err := parseStore(t, "    query_file: "+writeTempFile(t, content))
		if err != nil || strings.TrimSpace(moved.Query) != strings.TrimSpace(inline.Query) {
			t.Fatalf("%q: got %q, %v, want %q", content, moved.Query, err, inline.Query)
		}
	}
}

// Any other text would reindex the stores that were loaded with it.
func TestParse_FileReferenceInQueryIsNotNormalized(t *testing.T) {
	const query = "  SELECT id\r\n  FROM products"
	s, err := parseStore(t, "    query: ${file:"+writeTempFile(t, query+"\r\n")+"}")
	if err != nil || s.Query != query {
		t.Errorf("got %q, %v, want %q", s.Query, err, query)
	}
}

func TestLoadPart_SkipsQueryFileThatIsNotNeeded(t *testing.T) {
	file := writeTempFile(t, storeWithoutQuery+"    query_file: /no/such.sql\n")
	cfg, err := config.LoadPart(file, "stores.name")
	if err != nil || len(cfg.Stores) != 1 {
		t.Errorf("got %+v, %v, want the store", cfg, err)
	}
}
