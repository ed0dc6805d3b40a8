//go:build race

package e2e_test

// raceEnabled makes the tests build the kafkasync binary with -race too.
const raceEnabled = true
