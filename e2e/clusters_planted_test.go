package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// TestClusters_FollowFailovers must fail if the nodes assume that another server continues their
// history. Otherwise it would prove nothing.
func TestClusters_DetectAssumedContinuity(t *testing.T) {
	tier.Set(t, tier.Clusters)

	self, err := os.Executable()
	must(t, err)
	// Run in a child process, so that the expected failure does not fail this test.
	cmd := exec.CommandContext(t.Context(), self, "-test.run=^TestClusters_FollowFailovers$/^galera-own-gtids$",
		"-test.v", "-test.timeout=25m")
	cmd.Env = append(os.Environ(), plantedBug+"=testdata/assume_continuity.patch", clusterFaults+"=10")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}

	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || !strings.Contains(string(out), "neither published nor resent: LOST") {
		t.Fatalf("got %v, want the run to fail with a lost change:\n%s", err, out)
	}
	t.Log(linesWith(string(out), "LOST")[0])
}
