// Package tier groups tests by cost, so that a run can select some of them.
//
// A quick test without a server declares nothing, and is part of every run. Any other test declares
// its tier in its first line:
//
//	tier.Set(t, tier.Integration)
//
// The environment variable TEST_TIERS selects tiers, for example "smoke,postgres". Without it, go
// test runs the tiers of the gate, and any test whose full name is in -run. With -short it runs no
// tier.
package tier

import (
	"flag"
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

// The tiers of the gate, which every change must pass. Their tests use only the shared servers of
// package devtest, and what gate.txt lists for them.
const (
	// Smoke is what a plain `make test` runs beside the unit tests: the conformance suites, the
	// column types, and a few end-to-end cases.
	Smoke Tier = "smoke"
	// Integration holds the other package tests on shared servers.
	Integration Tier = "integration"
)

// The areas of `make slow`. Their tests start their own servers, build binaries, or wait for real
// timeouts. CONTRIBUTING.md says what each is about.
const (
	Postgres   Tier = "postgres"
	MySQL      Tier = "mysql"
	Kafka      Tier = "kafka"
	Repair     Tier = "repair"
	Migrations Tier = "migrations"
	Stores     Tier = "stores"
	Targets    Tier = "targets"
	Control    Tier = "control"
	Simulation Tier = "simulation"
	Delivery   Tier = "delivery"
	Deploy     Tier = "deploy"
	Examples   Tier = "examples"
	Planted    Tier = "planted"
)

// The long tiers. Each has a target of its own in the Makefile.
const (
	// Soak holds the tests with many faults or millions of rows, and the upgrades from releases.
	Soak Tier = "soak"
	// Model tests download and run a real embedding model.
	Model Tier = "model"
	// Clusters holds the tests against replicated servers with real cluster managers, such as
	// Patroni. They are in package e2e, and are named TestClusters_*.
	Clusters Tier = "clusters"
)

func gateTiers() []Tier { return []Tier{Smoke, Integration} }

func areas() []Tier {
	return []Tier{Postgres, MySQL, Kafka, Repair, Migrations, Stores, Targets, Control, Simulation, Delivery, Deploy, Examples, Planted}
}

func allTiers() []Tier { return slices.Concat(gateTiers(), areas(), []Tier{Soak, Model, Clusters}) }

//nolint:gochecknoglobals // testing.TB holds no values
var declared sync.Map // the tiers of the running tests, by test name

// Set puts a test and its subtests into a tier, and skips the test unless the run selects the tier.
func Set(t testing.TB, tier Tier) {
	t.Helper()
	if testing.Short() {
		t.Skipf("-short leaves out the tier %s", tier)
	}

	selected, err := selectedTiers(os.Getenv(Variable), isNamedByRunFlag(t))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(selected, tier) {
		t.Skipf("%s=%s runs this test", Variable, tier)
	}

	declared.Store(t.Name(), tier)
	t.Cleanup(func() { declared.Delete(t.Name()) })
}

// Require returns the tier of a test, or else of its nearest parent. It fails a test without a
// tier. Helpers call it before they hand out a server.
func Require(t testing.TB) Tier {
	t.Helper()
	tier, ok := lookUp(t)
	if !ok {
		t.Fatal("this test needs a server or a binary, so its first line must declare a tier with tier.Set")
	}
	return tier
}

func lookUp(t testing.TB) (Tier, bool) {
	for name := t.Name(); name != ""; name = parentOf(name) {
		if tier, ok := declared.Load(name); ok {
			return tier.(Tier), true
		}
	}
	return "", false
}

func parentOf(test string) string { return test[:max(strings.LastIndexByte(test, '/'), 0)] }

func isNamedByRunFlag(t testing.TB) bool {
	return strings.Contains(flag.Lookup("test.run").Value.String(), t.Name())
}

// selectedTiers returns the tiers that a value of TEST_TIERS selects, for a test that -run names or
// not. A misspelled tier is an error: it would skip tests silently.
func selectedTiers(list string, named bool) ([]Tier, error) {
	switch {
	case list == "" && named:
		return allTiers(), nil
	case list == "":
		return gateTiers(), nil
	}

	var selected []Tier
	for name := range strings.SplitSeq(list, ",") {
		if !slices.Contains(allTiers(), Tier(name)) {
			return nil, fmt.Errorf("%s: unknown tier %q, want some of %s, separated by commas", Variable, name, allTiers())
		}
		selected = append(selected, Tier(name))
	}
	return selected, nil
}
