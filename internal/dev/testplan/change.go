package main

import (
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	program = "cmd/kafkasync"
	// targetList imports every target, and targetSuite is the conformance suite of each.
	targetList  = "internal/store/targets"
	targetSuite = "internal/store/storetest"
)

// change is a set of files that differ from a base commit.
type change struct {
	*repo

	changed []string
	built   map[string]bool // the packages that are built from one of the files
	whole   map[string]bool // the packages in which any test can be affected
	targets []string        // the packages of all targets
}

func (r *repo) newChange(files []string) *change {
	c := &change{repo: r, changed: files, built: map[string]bool{}, whole: map[string]bool{}}

	for dir, p := range r.packages {
		if slices.ContainsFunc(files, func(file string) bool { return r.isBuiltFrom(p, file) }) {
			c.built[dir] = true
		}

		list := r.packages[targetList]
		if list != nil && slices.Contains(list.imports, dir) && slices.Contains(p.testImports, targetSuite) {
			c.targets = append(c.targets, dir)
		}
	}

	for _, p := range r.withTests() {
		c.whole[p.dir] = c.affectsWhole(p)
	}
	return c
}

// isBuiltFrom also works for a file that has been deleted.
func (r *repo) isBuiltFrom(p *pkg, file string) bool {
	dir, name := path.Dir(file), path.Base(file)

	switch {
	case name == "go.mod" || name == "go.sum":
		return dir == r.moduleOf(p.dir)
	case slices.ContainsFunc(p.embeds, func(pattern string) bool { return matchesFile(pattern, file) }):
		return true
	}
	return dir == p.dir && slices.Contains([]string{".go", ".c", ".h"}, path.Ext(name)) && !isTestFile(name)
}

func (c *change) touches(packages map[string]bool) bool {
	for dir := range c.built {
		if packages[dir] {
			return true
		}
	}
	return false
}

// wholePackages returns the packages of the gate in which the change can affect any test.
func (c *change) wholePackages() (dirs []string) {
	for _, p := range c.withTests() {
		if c.moduleOf(p.dir) == "." && c.whole[p.dir] {
			dirs = append(dirs, p.dir)
		}
	}
	return dirs
}

func (c *change) affectsWhole(p *pkg) bool {
	belongsToTests := func(file string) bool {
		isTestCode := isTestFile(file) && path.Dir(file) == p.dir
		return isTestCode || isIn(file, path.Join(p.dir, "testdata"))
	}
	return slices.ContainsFunc(c.changed, belongsToTests) || c.touches(c.closure(p.testRoots()))
}

// selection implements selector. It leaves out the gate tests of wholePackages.
func (c *change) selection(t test, area string) (names []string, err error) {
	switch {
	case !t.isIn(area):
	case t.name == plantedBugsTest:
		return c.plantedBugs()
	case area == gate && c.moduleOf(t.dir) != ".":
	case area == gate && c.whole[t.dir]:
	case c.affects(t, area):
		names = []string{t.name}
	}
	return names, nil
}

func (c *change) affects(t test, area string) bool {
	in := t.inputs()
	if slices.ContainsFunc(c.changed, in.names) {
		return true
	}

	roots := c.packages[t.dir].testRoots()
	if in.builds {
		roots = append(roots, program)
	}
	if area != gate {
		return c.touches(c.closure(roots, c.unrelatedTargets(t, roots)...))
	}

	// Any file may be the target of a link.
	mayMissFile := in.usesRoot && slices.ContainsFunc(c.changed, c.isDeleted)
	return mayMissFile || slices.ContainsFunc(c.changed, in.mayWalkTo) || c.touches(c.closure(roots))
}

func (c *change) isDeleted(file string) bool {
	_, err := fs.Stat(c.files, file)
	return err != nil
}

// unrelatedTargets returns the targets that a slow test is not about. Whatever reads a config file
// imports all targets, so the graph alone would run every slow test for a change to any target. The
// conformance suite and the gate's end-to-end tests check what the targets have in common.
func (c *change) unrelatedTargets(t test, roots []string) []string {
	switch {
	case !c.closure(roots)[targetList]:
		return nil
	case !t.isIn("targets"):
		return c.targets
	}

	text := strings.ToLower(t.file + t.text)
	return slicesx.WithoutFunc(c.targets, func(dir string) bool { return strings.Contains(text, path.Base(dir)) })
}
