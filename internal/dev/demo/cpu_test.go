package demo

import (
	"strings"
	"testing"

	"github.com/prometheus/procfs"
)

func TestCPUUsage_SeparatesDemoProcessesFromOtherPrograms(t *testing.T) {
	// The machine has two cores, and the demo has three processes. Each argument counts twice.
	machine := func(busy, idle float64, each int) cpuUsage {
		stat := procfs.Stat{
			CPU:      map[int64]procfs.CPUStat{0: {}, 1: {}},
			CPUTotal: procfs.CPUStat{User: busy, System: busy, Idle: idle, Iowait: idle},
		}
		process := procfs.ProcStat{UTime: uint(100 * each), CSTime: 100 * each}
		return newCPUUsage(stat, []procfs.ProcStat{process, process, process})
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

	if u := readCPUUsage(); u.cores == 0 || u.busy == 0 {
		t.Errorf("got %+v of this machine, want its cores and their time", u)
	}
}
