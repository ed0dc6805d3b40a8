package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// TestChaos must fail when the nodes have a planted bug. Otherwise it would prove nothing.
func TestChaos_DetectsPlantedBugs(t *testing.T) {
	tier.Set(t, tier.Soak)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	const folder = "../raftstate/testdata/"
	bugs := []string{
		folder + "skip_barrier.patch",
		folder + "deposed_commits.patch",
		// without the first patch, no deposed leader tries to commit
		folder + "deposed_commits.patch " + folder + "ignore_epoch.patch",
		"../internal/datapath/backfill/testdata/close_without_sweep.patch",
	}

	if os.Getenv(chaosMinutes) == "" {
		// a short run tries only the first; the tests of raftstate cover all of its bugs
		bugs = bugs[:1]
	}

	signs := []string{
		"LOST", "(ledger row: false", "EARLY", "and went back to", ": seq ", "the mirror of",
		// A leader with an outdated checkpoint finds the slot further on: free, or held by a frozen
		// leader.
		"beyond the pipeline's checkpoint", "which is ahead of this pipeline",
	}

	for _, bug := range bugs {
		t.Run(filepath.Base(bug), func(t *testing.T) {
			// Run in a child process, so that the expected failure does not fail this test.
			cmd := exec.CommandContext(t.Context(), self, "-test.run=^TestChaos$", "-test.v", "-test.timeout=25m")
			cmd.Env = append(os.Environ(), plantedBug+"="+bug, chaosMinutes+"=")
			cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
			out, err := cmd.CombinedOutput()

			if _, ok := errors.AsType[*exec.ExitError](err); !ok {
				t.Fatalf("got %v, want the run to fail:\n%s", err, out)
			}

			for _, sign := range signs {
				if strings.Contains(string(out), sign) {
					t.Logf("found by %q", sign)
					return
				}
			}
			t.Errorf("got a failure without a sign of the planted bug, want one of %q:\n%s", signs, out)
		})
	}
}
