package devstack

import (
	"os"
	"path/filepath"
	"testing"
)

// The server runs as a different user than the installer.
func TestInstallFromConda_IsWorldReadableDespiteUmask(t *testing.T) {
	programs, dir := t.TempDir(), filepath.Join(t.TempDir(), "postgresql-16")
	const micromamba = `#!/bin/sh
umask 077
while [ "$1" != --prefix ]; do shift; done
mkdir -p "$2/bin" && echo '#!/bin/sh' >"$2/bin/postgres" && chmod u+x "$2/bin/postgres"
`
	if err := os.WriteFile(filepath.Join(programs, "micromamba"), []byte(micromamba), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))

	if err := installFromConda(t.Context(), dir, "postgresql=16"); err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{dir, filepath.Join(dir, "bin"), filepath.Join(dir, "bin", "postgres")} {
		file, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := file.Mode().Perm(); got != 0o755 {
			t.Errorf("got the mode %o of %s, want 755", got, path)
		}
	}
}
