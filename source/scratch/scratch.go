// Package scratch creates temporary files for data that does not fit in memory. The files have no name, so no other process can open
// them, and their space is freed when the process exits, even after a crash.
package scratch

import (
	"errors"
	"os"
	"syscall"
)

// Reserved is the space that stays free on the disk. A node that cannot write its own log ends.
const Reserved = 256 << 20

// File makes a file in a folder, "" for the system's folder for temporary files, and removes its name.
func File(folder, name string) (*os.File, error) {
	file, err := os.CreateTemp(folder, name)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// HasRoom reports whether so many bytes fit on the disk of a folder without the space that is reserved.
func HasRoom(folder string, size int) bool {
	if folder == "" {
		folder = os.TempDir()
	}
	var disk syscall.Statfs_t
	return syscall.Statfs(folder, &disk) == nil && disk.Bavail*uint64(disk.Bsize) >= uint64(size)+Reserved
}
