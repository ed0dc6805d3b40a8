package main

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Go repeats a package's result while its test binary, and the files and variables that the binary
// has read, are unchanged. It does not see what a child process reads. Servers, the compiler and
// go list are all child processes, so one rule keeps them all out of the cache.

// group is a part of the gate that has its own flags.
type group string

const (
	cached    group = "cached"    // starts no process
	simulated group = "simulated" // likewise, and takes five times as long with the race detector
	uncached  group = "uncached"
)

const (
	simulation = "internal/dev/sim"
	faultLoop  = simulation + "/faultloop"
)

// group returns the packages of a group that some patterns of go test match, in their order.
func (r *repo) group(g group, patterns []string) (dirs []string, _ error) {
	if !slices.Contains([]group{cached, simulated, uncached}, g) {
		return nil, fmt.Errorf("got the group %q, want %s, %s or %s", g, cached, simulated, uncached)
	}

	for _, pattern := range patterns {
		matched := slices.DeleteFunc(r.withTests(), func(p *pkg) bool { return !r.matches(pattern, p) })
		if len(matched) == 0 {
			return nil, fmt.Errorf("no package with tests matches %s, want a pattern such as ./source/... or ./e2e", pattern)
		}

		for _, p := range matched {
			if r.groupOf(p) == g && !slices.Contains(dirs, p.dir) {
				dirs = append(dirs, p.dir)
			}
		}
	}
	return dirs, nil
}

func (r *repo) matches(pattern string, p *pkg) bool {
	if r.moduleOf(p.dir) != "." {
		return false
	}

	if dir, isTree := strings.CutSuffix(pattern, "/..."); isTree {
		return isIn(p.dir, path.Clean(dir))
	}
	return p.dir == path.Clean(pattern)
}

func (r *repo) groupOf(p *pkg) group {
	switch {
	case r.mayStartProcesses(p):
		return uncached
	case isIn(p.dir, simulation) && p.dir != faultLoop:
		return simulated
	}
	return cached
}

const (
	devstack = "internal/dev/devstack"
	devtest  = devstack + "/devtest"
)

// mayStartProcesses looks at a package and at the helpers of its tests. Other packages of the
// program start only what has nothing to do with the repository's files, such as systemctl.
func (r *repo) mayStartProcesses(p *pkg) bool {
	isCode := func(file string) bool { return !isTestFile(file) }

	for dir := range r.closure(p.testRoots(), devtest) {
		isHelper := isIn(dir, "internal/dev") || isIn(dir, "bench") || strings.HasSuffix(dir, "test")
		if isHelper && slices.ContainsFunc(r.packages[dir].starters, isCode) {
			return true
		}
	}
	return len(p.starters) > 0
}

var useOfDevtest = regexp.MustCompile(`\bdevtest\.([A-Z]\w*)`)

// startsProcesses reports whether a file may start a process through one of its imports.
func startsProcesses(imported string, code []byte) bool {
	if imported != devtest {
		return imported == "os/exec" || imported == devstack
	}

	withoutServer := []string{"Eventually", "Until", "FreeAddress"}
	return slices.ContainsFunc(useOfDevtest.FindAllSubmatch(code, -1), func(use [][]byte) bool {
		return !slices.Contains(withoutServer, string(use[1]))
	})
}
