package systemd

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Obstacle is what keeps a service from reading a file.
type Obstacle struct {
	Path   string // the file itself, or a directory above it
	Hidden bool   // the unit hides Path; otherwise its mode denies access
}

// ObstacleToReading returns what keeps the service from reading the file at an absolute path, or
// nil. It judges by modes, and ignores ACLs. A file that this process cannot find has no obstacle.
func (u Unit) ObstacleToReading(path string) *Obstacle {
	target, err := filepath.EvalSymlinks(path)
	if err != nil || containingDir(path, u.providedPaths()) != "" {
		return nil // whoever opens the file reports that it is missing
	}

	id := u.identity()
	for _, path := range []string{filepath.Clean(path), target} {
		if dir := containingDir(path, u.hiddenDirs()); dir != "" {
			return &Obstacle{Path: dir, Hidden: true}
		}

		for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
			if !id.may(enter, dir) {
				return &Obstacle{Path: dir}
			}
		}
	}

	if !id.may(read, target) {
		return &Obstacle{Path: target}
	}
	return nil
}

// MayWrite reports whether the unit leaves an absolute path writable.
func (u Unit) MayWrite(path string) bool {
	isReadOnly := u.setting("ProtectSystem") == "strict"
	return !isReadOnly || containingDir(path, append(u.stateDirs(), u.paths("ReadWritePaths", "BindPaths")...)) != ""
}

// providedPaths returns the paths that systemd prepares for the service, so that they look
// different from outside.
func (u Unit) providedPaths() []string {
	return slices.Concat(u.stateDirs(), u.paths("BindPaths", "BindReadOnlyPaths"), []string{"/run/credentials/" + u.Name})
}

func (u Unit) stateDirs() (dirs []string) {
	for _, name := range u.settings["StateDirectory"] {
		dirs = append(dirs, "/var/lib/"+name, "/var/lib/private/"+name)
	}
	return dirs
}

func (u Unit) hiddenDirs() []string {
	dirs := u.paths("InaccessiblePaths")
	if home := u.setting("ProtectHome"); home == "yes" || home == "tmpfs" {
		dirs = append(dirs, "/home", "/root", "/run/user")
	}
	if u.setting("PrivateTmp") == "yes" {
		dirs = append(dirs, "/tmp", "/var/tmp")
	}
	return dirs
}

// paths returns the paths that settings list. Of a mount, SOURCE:DESTINATION:OPTIONS, it returns
// the destination.
func (u Unit) paths(keys ...string) (paths []string) {
	for _, key := range keys {
		for _, word := range u.settings[key] {
			parts := strings.Split(strings.TrimLeft(word, "-+"), ":")
			paths = append(paths, parts[min(1, len(parts)-1)])
		}
	}
	return paths
}

// containingDir returns the first of dirs that is or contains path, or "".
func containingDir(path string, dirs []string) string {
	for _, dir := range dirs {
		if rest, err := filepath.Rel(dir, path); err == nil && filepath.IsLocal(rest) {
			return dir
		}
	}
	return ""
}

// The bits of a mode that apply to others.
const (
	read  fs.FileMode = 0o4
	enter fs.FileMode = 0o1
)

func (id identity) may(do fs.FileMode, path string) bool {
	info, err := os.Stat(path)
	if err != nil || id.uid == "0" {
		return true
	}

	owner := info.Sys().(*syscall.Stat_t)
	switch {
	case id.uid == strconv.Itoa(int(owner.Uid)):
		do <<= 6
	case slices.Contains(id.groups, strconv.Itoa(int(owner.Gid))):
		do <<= 3
	}
	return info.Mode()&do != 0
}
