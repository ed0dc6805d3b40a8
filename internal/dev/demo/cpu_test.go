package demo

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestCPUUsage_SeparatesDemoProcessesFromOtherPrograms(t *testing.T) {
	// The demo is process 10. It has started 11, which has started 12. Process 20 is unrelated.
	machine := func(busy, idle, each int) cpuUsage {
		const stat = "cpu  1 1 1 1 1 1 1 1 0 0\ncpu0 %d 0 0 %d 0 0 0 0 0 0\ncpu1 0 0 %[1]d 0 %[2]d 0 0 0 0 0\nctxt 5\n"
		proc := fstest.MapFS{"stat": {Data: fmt.Appendf(nil, stat, busy, idle)}}
		for id, parent := range map[int]int{10: 1, 11: 10, 12: 11, 20: 1} {
			line := fmt.Appendf(nil, "%d (a (b) c) S %d 0 0 0 0 0 9 9 9 9 %d 0 0 %[3]d 20 0\n", id, parent, each)
			proc[fmt.Sprint(id, "/stat")] = &fstest.MapFile{Data: line}
		}
		return readCPUUsage(proc, 10)
	}

	before := machine(1000, 1000, 50)
	for _, tt := range []struct {
		now    cpuUsage
		figure string
		slowed bool
	}{
		{machine(1090, 1010, 60), "60%", true},
		{machine(1040, 1060, 60), "10%", false},
		{cpuUsage{}, "", false},
	} {
		figure, meaning := tt.now.describeBackgroundLoad(before)
		if figure != tt.figure || strings.Contains(meaning, "slowed") != tt.slowed {
			t.Errorf("got %q %q, want %q, and a note that it has slowed the demo: %t",
				figure, meaning, tt.figure, tt.slowed)
		}
	}

	if u := readCPUUsage(os.DirFS("/proc"), os.Getpid()); u.cores == 0 || u.busy == 0 {
		t.Errorf("got %+v of this machine, want its cores and their time", u)
	}
}
