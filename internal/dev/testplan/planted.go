package main

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// plantedBugsTest has a subtest for each planted bug, which compiles the program again.
const plantedBugsTest = "TestPlantedBugs_AreCaught"

var (
	patchedFile = regexp.MustCompile(`(?m)^\+\+\+ b/(\S+)`)
	caughtBy    = regexp.MustCompile(`(?m)^Caught-by: (\S+) (.+)`)
)

// plantedBugs returns the subtests of the bugs whose patch, patched file or catching test has
// changed.
func (c *change) plantedBugs() (names []string, _ error) {
	for _, file := range c.patches {
		text, err := fs.ReadFile(c.files, file)
		if err != nil {
			return nil, err
		}

		catchers := caughtBy.FindAllStringSubmatch(string(text), -1)
		if len(catchers) == 0 { // the patch is no bug
			continue
		}

		isAffected := slices.Contains(c.changed, file)
		for _, patched := range patchedFile.FindAllStringSubmatch(string(text), -1) {
			isAffected = isAffected || slices.Contains(c.changed, patched[1])
		}
		for _, line := range catchers {
			isAffected = isAffected || c.hasChangedTest(path.Clean(line[1]), strings.Fields(line[2]))
		}

		if isAffected {
			bug := strings.TrimSuffix(strings.Replace(file, "testdata/", "", 1), ".patch")
			names = append(names, plantedBugsTest+"/"+bug)
		}
	}
	return names, nil
}

// hasChangedTest reports whether a changed file of a package declares one of some tests.
func (c *change) hasChangedTest(dir string, tests []string) bool {
	return slices.ContainsFunc(c.changed, func(file string) bool {
		if path.Dir(file) != dir || !isTestFile(file) {
			return false
		}

		text, _ := fs.ReadFile(c.files, file) // a deleted file declares none
		return slices.ContainsFunc(tests, func(name string) bool { return strings.Contains(string(text), "\nfunc "+name+"(") })
	})
}
