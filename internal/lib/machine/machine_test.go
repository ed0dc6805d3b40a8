package machine

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestDiskFault_NeedsSpaceAndInodes(t *testing.T) {
	for _, tt := range []struct {
		disk syscall.Statfs_t
		want string
	}{
		{syscall.Statfs_t{Bsize: 4096, Blocks: 2048, Bavail: 256, Files: 10, Ffree: 1}, ""},
		{syscall.Statfs_t{Bsize: 4096, Blocks: 2048, Bavail: 255}, "the disk of /data is full"},
		{syscall.Statfs_t{Bsize: 4096, Blocks: 2048, Bavail: 256, Files: 10}, "the disk of /data has no free inodes"},
		{syscall.Statfs_t{Bsize: 4096}, ""},
	} {
		got := ""
		if fault := diskFaultOf("/data", &tt.disk); fault != nil {
			got = fault.What
		}
		if got != tt.want {
			t.Errorf("%+v: got %q, want %q", tt.disk, got, tt.want)
		}
	}

	if fault := DiskFault(t.TempDir()); fault != nil {
		t.Errorf("got %v, want no fault of the temporary directory", fault)
	}
}

func TestDescriptorFault_BeginsBeforeTheLimitAndLastsAtIt(t *testing.T) {
	const low = 64

	var before syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &before); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: low, Max: before.Max}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &before); err != nil {
			t.Error(err)
		}
	})

	openedDespiteFault := 0
	for {
		fault := DescriptorFault()
		file, err := os.Open(os.DevNull)
		if err != nil {
			break
		}
		t.Cleanup(func() { _ = file.Close() })

		if fault != nil {
			openedDespiteFault++
		}
	}

	if fault := DescriptorFault(); fault == nil || !strings.Contains(fault.What, "its limit is 64") {
		t.Errorf("got %v at the limit, want a fault that names it", fault)
	}

	// Descriptors that the process has inherited count too, even if their numbers exceed the limit.
	if openedDespiteFault < minFreeDescriptors || openedDespiteFault > 2*minFreeDescriptors {
		t.Errorf("got the fault %d descriptors before the limit, want about %d", openedDespiteFault, minFreeDescriptors)
	}
}
