package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// job is one run of go test.
type job struct {
	area   string
	module string
	tests  []selected
}

// selected is a test, or a subtest if its name has slashes.
type selected struct{ dir, name string }

// selector returns the name of a test if it runs in an area, or else those of its subtests that do.
type selector func(t test, area string) (names []string, err error)

// everything implements selector. The gate runs the simulation without the race detector, so its
// area has those tests again.
func (*repo) everything(t test, area string) ([]string, error) {
	isRepeated := area == "simulation" && isIn(t.dir, simulation) && t.isIn(gate)
	if t.isIn(area) || isRepeated {
		return []string{t.name}, nil
	}
	return nil, nil
}

// plan returns a job for each area, and each module, that has selected tests.
func (r *repo) plan(areas []string, selection selector) (jobs []job, _ error) {
	var all []test
	for _, p := range r.withTests() {
		tests, err := r.testsOf(p)
		if err != nil {
			return nil, err
		}
		all = append(all, tests...)
	}

	for _, area := range areas {
		if !slices.ContainsFunc(all, func(t test) bool { return t.isIn(area) }) {
			return nil, fmt.Errorf("no test is in the area %q: CONTRIBUTING.md lists the areas", area)
		}

		for _, t := range all {
			names, err := selection(t, area)
			if err != nil {
				return nil, err
			}
			for _, name := range names {
				jobs = addTest(jobs, area, r.moduleOf(t.dir), selected{t.dir, name})
			}
		}
	}
	return jobs, nil
}

func addTest(jobs []job, area, module string, s selected) []job {
	if j := slicesx.Find(jobs, func(j job) bool { return j.area == area && j.module == module }); j != nil {
		j.tests = append(j.tests, s)
		return jobs
	}
	return append(jobs, job{area: area, module: module, tests: []selected{s}})
}

// arguments returns the flag -run and the packages.
func (j job) arguments() []string {
	var alternatives, dirs []string
	for _, s := range j.tests {
		levels := strings.ReplaceAll(regexp.QuoteMeta(s.name), "/", "$/^")
		alternatives = slicesx.AppendNew(alternatives, "^"+levels+"$")
		dirs = slicesx.AppendNew(dirs, s.dir)
	}
	return append([]string{"-run", strings.Join(alternatives, "|")}, patternsOf(dirs, j.module)...)
}

// tiers returns the environment variable that lets the job's tests run. See package tier.
func (j job) tiers() string {
	const gateTiers = "TEST_TIERS=smoke,integration"
	if j.area == gate {
		return gateTiers
	}
	return gateTiers + "," + j.area
}
