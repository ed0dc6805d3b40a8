package main

import (
	"math/rand/v2"
	"slices"

	"github.com/prometheus/procfs"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// oneProgram picks a test, a node or a server from a tree. It returns the program's process, and
// its children of the same name, such as the backends of Postgres.
func oneProgram(tree []procfs.ProcStat, random *rand.Rand) []procfs.ProcStat {
	// Freezing one of these only makes the run longer.
	tools := []string{"make", "sh", "bash", "go", "compile", "link", "gcc", "collect2", "ld", "servers"}

	names := map[int]string{}
	var programs []procfs.ProcStat
	for _, p := range tree {
		names[p.PID] = p.Comm
		if p.Comm != names[p.PPID] && !slices.Contains(tools, p.Comm) {
			programs = append(programs, p)
		}
	}
	if len(programs) == 0 {
		return nil
	}

	main := programs[random.IntN(len(programs))]
	return slicesx.Filter(tree, func(p procfs.ProcStat) bool { return p.PID == main.PID || p.PPID == main.PID && p.Comm == main.Comm })
}
