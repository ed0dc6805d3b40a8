package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// VolumeVariable is the environment variable in which the container image names its volume.
const VolumeVariable = "KAFKASYNC_VOLUME"

// InContainer reports whether this process runs in the container image.
func InContainer() bool { return os.Getenv(VolumeVariable) != "" }

// placeDataDir moves a relative data_dir into the image's volume if it cannot be created in the
// working directory, where the config file is mounted. Existing state is never left behind: a
// directory that exists wins, whatever the permissions are today.
func placeDataDir(dir, volume string) string {
	if volume == "" || !filepath.IsLocal(dir) || !isAbsent(dir) {
		return dir
	}

	const writeAndEnter = 2 | 1
	inVolume := filepath.Join(volume, dir)
	if isAbsent(inVolume) && syscall.Access(nearestExistingParent(dir), writeAndEnter) == nil {
		return dir
	}
	return inVolume
}

func isAbsent(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func nearestExistingParent(path string) string {
	for path != "." && isAbsent(path) {
		path = filepath.Dir(path)
	}
	return path
}

// howToGainAccess returns the advice for a config file that this process may not read.
func howToGainAccess(path string) string {
	info, err := os.Stat(path)
	if err != nil || !InContainer() {
		return "run the command as the file's owner, or with sudo"
	}

	owner := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("run the container as the file's owner, with --user %d:%d", owner.Uid, owner.Gid)
}
