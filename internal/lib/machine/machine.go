// Package machine finds out whether this process is running out of what its machine provides. What
// cannot be measured counts as sufficient.
package machine

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
)

const (
	minFreeBytes       = 1 << 20
	minFreeDescriptors = 16
)

// DiskFault returns a Fault if the file system of dir is full, and otherwise nil.
func DiskFault(dir string) *kafkasync.Fault {
	var disk syscall.Statfs_t
	if syscall.Statfs(dir, &disk) != nil {
		return nil //nolint:nilerr // no sign of a full disk
	}
	return diskFaultOf(dir, &disk)
}

// diskFaultOf allows for the file systems that report no size, or have no fixed number of inodes.
func diskFaultOf(dir string, disk *syscall.Statfs_t) *kafkasync.Fault {
	fault := &kafkasync.Fault{Kind: faultkind.DiskFull, Risk: "the node exits when it cannot write its Raft log"}

	switch {
	case disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < minFreeBytes:
		fault.What = "the disk of " + dir + " is full"
		fault.Fix = "free space on that disk, or enlarge it"
	case disk.Files > 0 && disk.Ffree == 0:
		fault.What = "the disk of " + dir + " has no free inodes"
		fault.Fix = "delete other programs' files from that disk, or enlarge it"
	default:
		return nil
	}
	return fault
}

// DescriptorFault returns a Fault if the process can open hardly any more files, and otherwise nil.
func DescriptorFault() *kafkasync.Fault {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return nil //nolint:nilerr // no sign of a shortage
	}

	fault := &kafkasync.Fault{
		Kind: faultkind.NoDescriptors,
		What: fmt.Sprintf("the process has run out of file descriptors: its limit is %d", limit.Cur),
		Risk: "new connections to the database, Kafka and the other nodes fail, with errors that may blame those",
		Fix:  "raise the limit (LimitNOFILE in a systemd unit, or ulimit -n), and restart the node",
	}

	switch open, err := os.ReadDir("/dev/fd"); {
	case errors.Is(err, syscall.ENFILE):
		fault.What = "the machine has run out of file descriptors"
		fault.Fix = "stop the program that uses them up, or raise fs.file-max"
	case errors.Is(err, syscall.EMFILE), uint64(len(open))+minFreeDescriptors > limit.Cur:
	default:
		return nil
	}
	return fault
}
