package demo

import (
	"fmt"
	"os"

	"github.com/prometheus/procfs"

	"github.com/kafkasync/kafkasync/internal/dev/proctree"
)

// cpuUsage is the CPU time used so far, in seconds.
type cpuUsage struct {
	cores int
	all   float64 // elapsed on all cores together
	busy  float64 // the part of all that was not idle
	own   float64 // the part of busy used by the demo and its child processes
}

// readCPUUsage reads the CPU usage from /proc. It has no cores if that fails, and the demo's
// summary then omits it.
func readCPUUsage() cpuUsage {
	var machine procfs.Stat
	if proc, err := procfs.NewDefaultFS(); err == nil {
		machine, _ = proc.Stat()
	}
	return newCPUUsage(machine, proctree.Read(os.Getpid()))
}

func newCPUUsage(machine procfs.Stat, own []procfs.ProcStat) cpuUsage {
	cpu := machine.CPUTotal
	busy := cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ + cpu.Steal
	return cpuUsage{cores: len(machine.CPU), all: busy + cpu.Idle + cpu.Iowait, busy: busy, own: proctree.CPUSeconds(own)}
}

// describeBackgroundLoad returns the share of the CPU that other programs have used since the
// sample `before`, and a text that explains the figure. Both are "" if the share is unknown.
func (u cpuUsage) describeBackgroundLoad(before cpuUsage) (figure, meaning string) {
	if before.cores == 0 || u.all <= before.all {
		return "", ""
	}

	share := max(0, (u.busy-before.busy-(u.own-before.own))/(u.all-before.all))
	meaning = fmt.Sprintf("of the CPU time (cores: %d) went to other programs during the demo", u.cores)
	if share >= 0.25 {
		meaning += ", which slowed the demo down"
	}
	return fmt.Sprintf("%.0f%%", 100*share), meaning
}
