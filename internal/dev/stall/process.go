package main

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// process is an entry of /proc.
type process struct {
	pid     int
	parent  int
	name    string
	stopped bool
}

// processTree returns a process and its descendants, parents first. A signal to a process group
// would miss the servers, which have sessions of their own.
func processTree(root int) []process {
	var tree []process
	children := map[int][]process{}

	stats, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, path := range stats {
		p, ok := readProcess(path)
		switch {
		case ok && p.pid == root:
			tree = append(tree, p)
		case ok:
			children[p.parent] = append(children[p.parent], p)
		}
	}

	for i := 0; i < len(tree); i++ {
		tree = append(tree, children[tree[i].pid]...)
	}
	return tree
}

// readProcess reads a file /proc/PID/stat. It returns false if the process has ended.
func readProcess(path string) (process, bool) {
	text, err := os.ReadFile(path)
	if err != nil {
		return process{}, false
	}

	// The name is in parentheses, and may contain parentheses and spaces.
	pid, rest, _ := strings.Cut(string(text), " (")
	end := strings.LastIndexByte(rest, ')')
	fields := strings.Fields(rest[end+1:])
	if len(fields) < 2 {
		return process{}, false
	}

	p := process{name: rest[:end], stopped: fields[0] == "T"}
	p.pid, _ = strconv.Atoi(pid) // the kernel prints numbers
	p.parent, _ = strconv.Atoi(fields[1])
	return p, true
}

// oneProgram picks a test, a node or a server from a tree. It returns the program's process, and
// its children of the same name, such as the backends of Postgres.
func oneProgram(tree []process, random *rand.Rand) []process {
	// Freezing one of these only makes the run longer.
	tools := []string{"make", "sh", "bash", "go", "compile", "link", "gcc", "collect2", "ld", "servers"}

	names := map[int]string{}
	var programs []process
	for _, p := range tree {
		names[p.pid] = p.name
		if p.name != names[p.parent] && !slices.Contains(tools, p.name) {
			programs = append(programs, p)
		}
	}
	if len(programs) == 0 {
		return nil
	}

	main := programs[random.IntN(len(programs))]
	program := []process{main}
	for _, p := range tree {
		if p.parent == main.pid && p.name == main.name {
			program = append(program, p)
		}
	}
	return program
}
