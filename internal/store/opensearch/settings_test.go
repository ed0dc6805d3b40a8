package opensearch

import (
	"os"
	"path/filepath"
	"testing"
)

// Other bytes would start a reindex.
func TestReadSettings_IsSameInEachEncoding(t *testing.T) {
	const want = `{"é":1}`

	for name, content := range map[string]string{
		"UTF-8":             want,
		"UTF-8 with a mark": "\ufeff" + want,
		"UTF-16":            "\xff\xfe{\x00\"\x00\xe9\x00\"\x00:\x001\x00}\x00\r\x00\n\x00",
	} {
		path := filepath.Join(t.TempDir(), "settings.json")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		if got, err := readSettings(Config{Settings: path}); err != nil || string(got) != want {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, want)
		}
	}
}
