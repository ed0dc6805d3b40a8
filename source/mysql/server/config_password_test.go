package server

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

func TestAddress_ReadsRotatedPasswordFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	cfg := Config{Flavour: MySQL, URL: "mysql://cdc@db/", ServerID: 1, Password: renewed.SecretFile(file)}
	to, err := cfg.parseAddress()
	if err != nil {
		t.Fatal(err)
	}

	for _, step := range [][2]string{{"first\n", "first"}, {"", "first"}, {"second", "second"}} {
		if err := os.WriteFile(file, []byte(step[0]), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := to.passwordFor(t.Context(), "db:3306"); err != nil || got != step[1] {
			t.Errorf("with %q in the file: got %q and %v, want %q", step[0], got, err, step[1])
		}
	}
}
