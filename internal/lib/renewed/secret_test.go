package renewed_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

func TestSecret_IsSameInEachEncoding(t *testing.T) {
	for name, content := range map[string]string{
		"UTF-8":             "pé\n",
		"UTF-8 with a mark": "\ufeffpé\r\n",
		"UTF-16":            "\xff\xfep\x00\xe9\x00\r\x00\n\x00",
	} {
		path := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		if got := renewed.Secret(renewed.SecretFile(path))(); got != "pé" {
			t.Errorf("%s: got %q, want %q", name, got, "pé")
		}
	}
}
