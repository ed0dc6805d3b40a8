package events

import (
	"os"

	"golang.org/x/sys/unix"
)

// memoryFile creates an anonymous file in memory.
func memoryFile() (*os.File, error) {
	fd, err := unix.MemfdCreate(spoolName, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	return os.NewFile(uintptr(fd), spoolName), nil
}
