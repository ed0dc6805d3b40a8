package systemd_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/systemd"
)

// openDir returns a new directory that everyone may enter, as all directories above it.
func openDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "access") //nolint:usetesting // the parent of t.TempDir is private
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })

	resolved, err := filepath.EvalSymlinks(dir)
	if err := errors.Join(err, os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	return resolved
}

func TestObstacleToReading_JudgesAsTheServicesUser(t *testing.T) {
	top := openDir(t)
	dir, file, link := filepath.Join(top, "dir"), filepath.Join(top, "dir/file"), filepath.Join(top, "link")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(file, nil, 0o600), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}

	const dynamic = "DynamicUser=yes\nUser=kafkasync-of-no-machine\n"
	inGroup := fmt.Sprintf("%sSupplementaryGroups=%d\n", dynamic, info.Sys().(*syscall.Stat_t).Gid)
	tests := map[string]struct {
		settings          string
		dirMode, fileMode fs.FileMode
		want              *systemd.Obstacle
	}{
		"readable by all":   {dynamic, 0o711, 0o604, nil},
		"closed file":       {dynamic, 0o755, 0o640, &systemd.Obstacle{Path: file}},
		"closed directory":  {dynamic, 0o750, 0o644, &systemd.Obstacle{Path: dir}},
		"open to its group": {inGroup, 0o750, 0o640, nil},
		"closed to a group": {inGroup, 0o755, 0o604, &systemd.Obstacle{Path: file}},
		"root":              {"DynamicUser=no\n", 0o700, 0o600, nil},
		"hidden": {
			dynamic + "InaccessiblePaths=-" + dir, 0o755, 0o644, &systemd.Obstacle{Path: dir, Hidden: true},
		},
		"mounted": {dynamic + "PrivateTmp=yes\nBindReadOnlyPaths=/x:" + top + ":rbind", 0o755, 0o644, nil},
	}
	for name, tt := range tests {
		if err := errors.Join(os.Chmod(dir, tt.dirMode), os.Chmod(file, tt.fileMode)); err != nil {
			t.Fatal(err)
		}

		for _, path := range []string{file, link} {
			got := systemd.ParseUnit("a.service", tt.settings).ObstacleToReading(path)
			if !reflect.DeepEqual(got, tt.want) {
				t.Errorf("%s: %s: got %+v, want %+v", name, path, got, tt.want)
			}
		}
	}
}

func TestMayWrite_OnlyInStateDirectoryAndListedPaths(t *testing.T) {
	unit := systemd.ParseUnit("a.service", "ProtectSystem=strict\nStateDirectory=a\nReadWritePaths=-/srv/a /mnt/a\n")

	for path, want := range map[string]bool{
		"/var/lib/a":   true,
		"/var/lib/a/b": true,
		"/srv/a":       true,
		"/var/lib/ab":  false,
		"/srv":         false,
	} {
		if got := unit.MayWrite(path); got != want {
			t.Errorf("%s: got %t, want %t", path, got, want)
		}
	}
}
