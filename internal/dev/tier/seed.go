package tier

import (
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
)

// SeedVariable is the environment variable that replaces the seeds of all tests: with a number, or
// with fresh ones if it is "fresh".
const SeedVariable = "TEST_SEED"

// gateSeed is the seed of the tests that every change must pass.
const gateSeed = 1

// Seed returns the seed of a test's random choices, and logs how to repeat them. The gate must give
// the same answer for the same commit, so its tests get a fixed seed. The others explore, and get a
// fresh one.
func Seed(t testing.TB) uint64 {
	t.Helper()
	tier, hasTier := lookUp(t)
	isInGate := !hasTier || slices.Contains(gateTiers(), tier)

	seed := rand.Uint64N(1e9)
	switch text := os.Getenv(SeedVariable); {
	case text == "" && isInGate:
		seed = gateSeed
	case text != "" && text != "fresh":
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("%s: got %q, want a whole number or fresh", SeedVariable, text)
		}
	}

	t.Logf("the seed is %d: repeat with %s=%[1]d", seed, SeedVariable)
	return seed
}

// Random returns a generator with the test's Seed.
func Random(t testing.TB) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(Seed(t), 0))
}
