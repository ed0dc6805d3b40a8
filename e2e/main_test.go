package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/patch"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestMain(m *testing.M) {
	if text := os.Getenv(childConsumerVariable); text != "" {
		if err := runChildConsumer(text); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	devtest.Main(m, removeBinaries)
}

// buildVariant is a way to build the binary. Memory is measured without -race, which multiplies it.
type buildVariant struct {
	race    bool   // only if the tests run with -race
	hurried bool   // short policy intervals, and edits overtake every batch
	patches string // space-separated patch files to apply to the source
}

var (
	plainBuild = buildVariant{}
	raceBuild  = buildVariant{race: true}
	// For tests that would wait a minute each time before the node gives up lost WAL or binlog,
	// sweeps a table, or checks its topics.
	hurriedBuild = buildVariant{race: true, hurried: os.Getenv("E2E_REAL_INTERVALS") == ""}
	// For a test whose real interval no run can wait out, such as the embedded broker's retention
	// of an hour.
	alwaysHurriedBuild = buildVariant{race: true, hurried: true}
	// Each of these has a planted bug.
	confirmBeforeAckBuild = buildVariant{patches: "../internal/datapath/pipeline/testdata/confirm_before_ack.patch"}
	skipFirstBatchBuild   = buildVariant{patches: "../internal/datapath/pipeline/testdata/skip_first_batch.patch"}
	// In these, writes to the Raft log can be made to fail: see disk.breakLog.
	breakableDiskBuild     = buildVariant{patches: "testdata/breakable_disk.patch"}
	breakableDiskRaceBuild = buildVariant{race: true, patches: "testdata/breakable_disk.patch"}
)

// with adds patches, such as those of a planted bug.
func (v buildVariant) with(patches string) buildVariant {
	v.patches = strings.TrimSpace(v.patches + " " + patches)
	return v
}

// binaryCache builds each variant at most once, into a directory that is removed when the tests
// end.
type binaryCache struct {
	mu    sync.Mutex
	dir   string
	built map[buildVariant]string
}

var binaries binaryCache

// path returns the path of a variant's binary, and whether it has been built.
func (c *binaryCache) path(f buildVariant) (path string, built bool, err error) {
	path, built = c.built[f]
	if built {
		return path, true, nil
	}
	if c.dir == "" {
		if c.dir, err = os.MkdirTemp("", "kafkasync-e2e-"); err != nil {
			return "", false, err
		}
		c.built = map[buildVariant]string{}
	}
	return filepath.Join(c.dir, fmt.Sprintf("kafkasync-%d", len(c.built))), false, nil
}

func removeBinaries() error {
	if binaries.dir == "" {
		return nil
	}
	return os.RemoveAll(binaries.dir)
}

// need names the variant for tier.Claim.
func (v buildVariant) need() string {
	if v == raceBuild {
		return "binary kafkasync"
	}
	return fmt.Sprintf("binary kafkasync %+v", v)
}

// binary builds kafkasync if necessary, and returns its path.
func binary(t testing.TB, f buildVariant) string {
	t.Helper()
	tier.Claim(t, f.need())

	f.race = f.race && raceEnabled
	if f.hurried {
		f = f.with("testdata/hurried.patch")
	}

	binaries.mu.Lock()
	defer binaries.mu.Unlock()

	path, built, err := binaries.path(f)
	if err != nil {
		t.Fatal(err)
	}
	if built {
		return path
	}

	args := []string{"build", "-ldflags=-s -w", "-o", path, fmt.Sprintf("-race=%t", f.race)}
	if f.patches != "" {
		args = append(args, patch.WriteBuildOverlay(t, strings.Fields(f.patches)...))
	}

	cmd := exec.CommandContext(t.Context(), "go", append(args, "github.com/kafkasync/kafkasync/cmd/kafkasync")...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building kafkasync: %v\n%s", err, out)
	}

	binaries.built[f] = path
	return path
}

// envInt returns a positive integer from an environment variable, or the default.
func envInt(t testing.TB, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}

	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s: got %q, want a positive whole number", name, text)
	}
	return n
}

// eventually polls ask until it returns "", and fails the test with the last problem after limit.
// Limits are generous: they only catch conditions that never come true.
func eventually(t testing.TB, limit time.Duration, ask func() (problem string)) {
	t.Helper()
	devtest.Eventually(t, limit, ask)
}

// missingText returns a problem for eventually if text lacks one of the parts.
func missingText(what, text string, parts ...string) string {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Sprintf("%s lacks %q:\n%s", what, part, text)
		}
	}

	return ""
}

// checkContains fails the test if text lacks one of the parts.
func checkContains(t testing.TB, what, text string, parts ...string) {
	t.Helper()
	if problem := missingText(what, text, parts...); problem != "" {
		t.Error(problem)
	}
}
