package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func TestInit_RefersToQueryFileOrSaysThatItIsCopied(t *testing.T) {
	const file, query = "my ${query}: 1.sql", "SELECT '${price}'\nFROM books"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, file), []byte(query), 0o600); err != nil {
		t.Fatal(err)
	}

	for name, tt := range map[string]struct{ path, configFile, queryFile, says string }{
		"a relative path": {file, LocalFile, filepath.Join(dir, file), "reads its query from " + file},
		"the service":     {file, InstalledFile, "", "was copied, because the service"},
		"a pipe":          {pipeWith(t, query), LocalFile, "", "was copied, because it cannot be read again"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(dir)
			i := Init{File: tt.configFile, Store: "http=http://app", Table: "public.books", QueryFile: tt.path}
			s, err := i.parseStoreFlags()
			if err != nil {
				t.Fatal(err)
			}
			if got := s.whereToEdit(i.File); !strings.Contains(got, tt.says) {
				t.Errorf("got %q, want %q", got, tt.says)
			}

			t.Chdir(t.TempDir())
			got := parseEntry(t, s)
			if strings.TrimSpace(got.Query) != query || got.QueryFile != tt.queryFile {
				t.Errorf("got %q from %q, want %q from %q", got.Query, got.QueryFile, query, tt.queryFile)
			}
		})
	}
}

// pipeWith returns a path like that of the shell's <(...).
func pipeWith(t *testing.T, text string) string {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	defer w.Close()

	if _, err := w.WriteString(text); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint("/dev/fd/", r.Fd())
}

// parseEntry returns the store that a config file with the draft's entry defines.
func parseEntry(t *testing.T, s *draftStore) config.Store {
	t.Helper()
	s.Name = "books"
	entry, err := s.renderYAML()
	if err != nil {
		t.Fatal(err)
	}

	d := configDraft{
		DataDir:  ".",
		Listen:   DefaultListen,
		Pipeline: "shop",
		Kind:     "postgres",
		URL:      "postgres://cdc@db/shop",
		Store:    entry,
	}
	d.setAdminToken()
	cfg, err := d.parse(LocalFile)
	if err != nil {
		t.Fatal(err)
	}
	return cfg.Stores[0]
}
