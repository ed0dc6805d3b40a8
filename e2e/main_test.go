package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/patch"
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

// flavour is a way to build the binary. Memory is measured without -race, which multiplies it.
type flavour struct {
	race    bool   // if the tests have it
	hurried bool   // its policy intervals are short and edits overtake every batch
	patches string // applied to the source, with spaces between them
}

var (
	plain = flavour{}
	raced = flavour{race: true}
	// For tests that would wait a minute each time before the node gives up lost WAL or binlog, sweeps a table, or checks its topics.
	hurried = flavour{race: true, hurried: os.Getenv("E2E_REAL_INTERVALS") == ""}
	// For a test whose real interval no run can wait out, such as the embedded broker's retention of an hour.
	alwaysHurried = flavour{race: true, hurried: true}
	// These have a bug each.
	confirming = flavour{patches: "../internal/pipeline/testdata/confirm_before_ack.patch"}
	skipping   = flavour{patches: "../internal/pipeline/testdata/skip_first_batch.patch"}
	// The disk of these can be made to fail: see disk.breakLog.
	chaotic      = flavour{patches: "testdata/breakable_disk.patch"}
	chaoticRaced = flavour{race: true, patches: "testdata/breakable_disk.patch"}
)

// with adds patches, such as those of a planted bug.
func (f flavour) with(patches string) flavour {
	f.patches = strings.TrimSpace(f.patches + " " + patches)
	return f
}

// workshop builds each flavour at most once, into a folder that goes with the test process.
type workshop struct {
	mu    sync.Mutex
	dir   string
	built map[flavour]string
}

var binaries workshop

// path returns where a flavour is, or is to be built.
func (w *workshop) path(f flavour) (path string, built bool, err error) {
	if path, built = w.built[f]; built {
		return path, true, nil
	}
	if w.dir == "" {
		if w.dir, err = os.MkdirTemp("", "kafkasync-e2e-"); err != nil {
			return "", false, err
		}
		w.built = map[flavour]string{}
	}
	return filepath.Join(w.dir, fmt.Sprintf("kafkasync-%d", len(w.built))), false, nil
}

func removeBinaries() error {
	if binaries.dir == "" {
		return nil
	}
	return os.RemoveAll(binaries.dir)
}

// binary returns the path of kafkasync.
func binary(t testing.TB, f flavour) string {
	t.Helper()
	f.race = f.race && raceEnabled
	if f.hurried {
		f = f.with("testdata/hurried.patch")
	}
	w := &binaries
	w.mu.Lock()
	defer w.mu.Unlock()
	path, built, err := w.path(f)
	if err != nil {
		t.Fatal(err)
	}
	if built {
		return path
	}
	args := []string{"build", "-ldflags=-s -w", "-o", path, fmt.Sprintf("-race=%t", f.race)}
	if f.patches != "" {
		args = append(args, patch.Overlay(t, strings.Fields(f.patches)...))
	}
	cmd := exec.CommandContext(t.Context(), "go", append(args, "github.com/kafkasync/kafkasync/cmd/kafkasync")...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building kafkasync: %v\n%s", err, out)
	}
	w.built[f] = path
	return path
}

// number is a setting of the environment, or what make test takes.
func number(t testing.TB, name string, otherwise int) int {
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

// seeded says how to repeat the random choices of a test.
func seeded(t testing.TB) uint64 {
	t.Helper()
	seed := rand.Uint64N(1_000_000)
	if text := os.Getenv("E2E_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("E2E_SEED: %v", err)
		}
	}
	t.Logf("the seed is %d: repeat with E2E_SEED=%d", seed, seed)
	return seed
}

// eventually asks until the answer is "", and fails the test with the last answer if that takes too long.
// The limit is generous: it is there for what never happens.
func eventually(t testing.TB, limit time.Duration, ask func() (problem string)) {
	t.Helper()
	devtest.Eventually(t, limit, ask)
}

// contains is an answer for eventually: what of the wanted parts is not in text.
func contains(what, text string, parts ...string) string {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Sprintf("%s lacks %q:\n%s", what, part, text)
		}
	}
	return ""
}
