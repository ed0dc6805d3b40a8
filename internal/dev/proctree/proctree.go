// Package proctree finds a process and its descendants in /proc.
package proctree

import "github.com/prometheus/procfs"

// Read returns a process and its descendants, parents first. It returns nil if the process has
// ended, and on a system without /proc.
func Read(root int) (tree []procfs.ProcStat) {
	children := map[int][]procfs.ProcStat{}

	all, _ := procfs.AllProcs() // none without /proc
	for _, p := range all {
		switch stat, err := p.Stat(); {
		case err != nil: // the process has ended
		case stat.PID == root:
			tree = append(tree, stat)
		default:
			children[stat.PPID] = append(children[stat.PPID], stat)
		}
	}

	for i := 0; i < len(tree); i++ {
		tree = append(tree, children[tree[i].PID]...)
	}
	return tree
}

// Stat returns the state of one process.
func Stat(pid int) (procfs.ProcStat, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return p.Stat()
}

// CPUSeconds returns the CPU time of the processes, and of their children that have ended.
func CPUSeconds(processes []procfs.ProcStat) (sum float64) {
	const ticksPerSecond = 100 // on every Linux that Go supports

	for _, p := range processes {
		sum += p.CPUTime() + float64(p.CUTime+p.CSTime)/ticksPerSecond
	}
	return sum
}
