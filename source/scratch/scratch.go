// Package scratch creates temporary files for data that does not fit in memory. The files have no
// name, so no other process can open them, and their space is freed when the process exits, even
// after a crash.
package scratch

import (
	"cmp"
	"errors"
	"os"
	"syscall"
)

// Reserved is the disk space that is kept free, because a node exits if it cannot write its Raft
// log.
const Reserved = 256 << 20

// File creates a file in dir and unlinks it. An empty dir means the system's temporary directory.
func File(dir, name string) (*os.File, error) {
	file, err := os.CreateTemp(dir, name)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// HasRoom reports whether size bytes fit on the file system of dir without using the reserved
// space.
func HasRoom(dir string, size int) bool {
	var disk syscall.Statfs_t
	return syscall.Statfs(cmp.Or(dir, os.TempDir()), &disk) == nil && disk.Bavail*uint64(disk.Bsize) >= uint64(size)+Reserved
}
