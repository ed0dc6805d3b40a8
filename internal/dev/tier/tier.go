// Package tier groups tests by cost, so that a run can select some of them.
//
// A quick test without a server declares nothing, and is part of every run. A test that gets a
// server from package devtest is in Integration, unless it declares another tier in its first line:
//
//	tier.Set(t, tier.Outage)
//
// The environment variable TEST_TIERS selects tiers, for example "smoke,outage". Without the
// variable, go test runs all tiers; with -short, none.
package tier

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Variable is the environment variable that selects tiers.
const Variable = "TEST_TIERS"

// Tier is a class of tests.
type Tier string

// The tiers. CI runs all but Soak, Model and Clusters on every change.
const (
	// Smoke holds the tests against real servers that `make test` runs. For each database, they
	// cover the conformance suites, the column types, a killed node and one store. With the unit
	// tests, compiling and installing, they must take under ten minutes on two fresh cores.
	Smoke Tier = "smoke"
	// Integration holds the tests against real servers that fit no other tier. It also holds the
	// simulations of stores, other tests that take many seconds, and the quick mutation tests, which
	// patch a bug into the code and expect a test to fail.
	Integration Tier = "integration"
	// Outage holds the tests that kill, silence or replace servers. They mostly wait for timeouts.
	Outage Tier = "outage"
	// Delivery holds the tests of everything that is released along with the binary: packages,
	// manifests, the demo, the examples and the test servers.
	Delivery Tier = "delivery"
	// Soak holds the long tests, which run nightly: those with many faults or millions of rows, and
	// the slow mutation tests.
	Soak Tier = "soak"
	// Model tests download and run a real embedding model. They run nightly.
	Model Tier = "model"
	// Clusters holds the tests against replicated servers with real cluster managers, such as
	// Patroni. They are in package e2e, are named TestClusters_*, and run nightly.
	Clusters Tier = "clusters"
)

var declared sync.Map //nolint:gochecknoglobals // the names of the running tests that are in a selected tier; testing.TB holds no values

// Set puts a test and its subtests into a tier, and skips the test unless the run selects the tier.
func Set(t testing.TB, tier Tier) {
	t.Helper()
	if testing.Short() {
		t.Skipf("-short leaves out the tier %s", tier)
	}
	selected, err := isTierSelected(os.Getenv(Variable), tier)
	if err != nil {
		t.Fatal(err)
	}
	if !selected {
		t.Skipf("%s leaves out the tier %s", Variable, tier)
	}
	declared.Store(t.Name(), tier)
	t.Cleanup(func() { declared.Delete(t.Name()) })
}

// SetIfUnset puts a test into a tier, unless the test or one of its parents has already chosen one
// with Set. Like Set, it skips the test if the run does not select that tier. Test helpers call it.
func SetIfUnset(t testing.TB, tier Tier) {
	t.Helper()
	for name := t.Name(); name != ""; name = name[:max(strings.LastIndexByte(name, '/'), 0)] {
		if _, ok := declared.Load(name); ok {
			return
		}
	}
	Set(t, tier)
}

// isTierSelected reports whether a value of TEST_TIERS includes a tier. A misspelled name is an
// error: it would skip tests silently.
func isTierSelected(list string, tier Tier) (bool, error) {
	if list == "" {
		return true, nil
	}
	all := []Tier{Smoke, Integration, Outage, Delivery, Soak, Model, Clusters}
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(all, Tier(name)) {
			return false, fmt.Errorf("%s: unknown tier %q, want some of %s, separated by commas", Variable, name, all)
		}
	}
	return slices.Contains(names, string(tier)), nil
}
