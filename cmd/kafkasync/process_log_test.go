package main_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// actAsProgram is the environment variable that makes the test binary run main instead of tests.
// A node passes it on to its store process.
const actAsProgram = "TEST_ACT_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(actAsProgram) != "" {
		main.Main()
	}
	m.Run()
}

// withClosedOutput returns a process for a command line, whose standard output and error nothing
// reads. Only a real process gets SIGPIPE.
func withClosedOutput(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
	t.Cleanup(func() { _ = w.Close() })

	child := exec.CommandContext(t.Context(), self, args...)
	child.Env = append(os.Environ(), actAsProgram+"=1")
	child.Stdout, child.Stderr = w, w
	return child
}

func fetchMetrics(ctx context.Context, address string) string {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/metrics", nil)
	if err != nil {
		return err.Error()
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()

	body, _ := io.ReadAll(response.Body) // the caller asks again
	return string(body)
}

func TestRun_NodeAndStoreProcessSurviveClosedLogAndCountLines(t *testing.T) {
	address := devtest.FreeAddress(t)
	path := configFile(t, "http: {listen: '"+address+"', token: secret}", "data_dir: '"+t.TempDir()+"'",
		"stores: [{name: s, table: public.products, http: {url: 'http://"+devtest.FreeAddress(t)+"'}}]")

	node := withClosedOutput(t, "run", "-c", path)
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	exit := make(chan int, 1)
	go func() {
		_ = node.Wait() // the exit code says it all
		exit <- node.ProcessState.ExitCode()
	}()

	ofNode := regexp.MustCompile(`(?m)^kafkasync_log_dropped_lines_total [1-9]`)
	ofStore := regexp.MustCompile(`(?m)^kafkasync_store_log_dropped_lines\{store="s"\} [1-9]`)
	waitUntil(t, exit, func() (result, bool) {
		metrics := fetchMetrics(t.Context(), address)
		return result{stdout: metrics}, ofNode.MatchString(metrics) && ofStore.MatchString(metrics)
	})

	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if got := <-exit; got != 0 {
		t.Errorf("got the exit status %d, want 0", got)
	}
}

func TestShortCommand_EndsWhenOutputIsClosed(t *testing.T) {
	err := withClosedOutput(t, "version").Run()

	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGPIPE {
		t.Errorf("got %v, want SIGPIPE", err)
	}
}

// gatedLog blocks until open is closed.
type gatedLog struct {
	open  chan struct{}
	lines chan string
}

func (l gatedLog) Write(line []byte) (int, error) {
	<-l.open
	l.lines <- string(line)
	return len(line), nil
}

func TestRun_LastErrorReachesSlowLogButBlockedLogCannotPreventExit(t *testing.T) {
	missing := t.TempDir() + "/missing.yaml"
	// This run also starts the goroutine of package signal, which must be outside a bubble.
	want := runCommand(t.Context(), "run", "-c", missing).stderr

	for _, name := range []string{"run", "stores"} {
		for blockedFor, wantLines := range map[time.Duration]int{2 * time.Second: 1, time.Hour: 0} {
			synctest.Test(t, func(t *testing.T) {
				log := gatedLog{make(chan struct{}), make(chan string, 10)}
				time.AfterFunc(blockedFor, func() { close(log.open) })

				exit := main.Run(t.Context(), []string{name, "-c", missing}, io.Discard, log)
				if got := len(log.lines); exit != 1 || got != wantLines {
					t.Errorf("%s, blocked for %s: got the status %d after %d lines, want 1 after %d",
						name, blockedFor, exit, got, wantLines)
				}
				if got := <-log.lines; got != want {
					t.Errorf("%s: got %q, want %q", name, got, want)
				}
			})
		}
	}
}
