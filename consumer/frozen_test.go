package consumer_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// guarded is a primary and a store shared by several processes. The store rejects a version
// strictly lower than the stored one.
type guarded struct {
	mu      sync.Mutex
	primary map[int64]string
	rows    map[int64]stored
	refused []stored
	woken   chan struct{} // closed: the process has been woken
}

type stored struct {
	Row     string
	Version int64
}

func (g *guarded) set(id int64, row string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.primary[id] = row
}

func (g *guarded) get(id int64) stored {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.rows[id]
}

func (g *guarded) load(ids []int64) map[int64]string {
	g.mu.Lock()
	defer g.mu.Unlock()
	found := map[int64]string{}
	for _, id := range ids {
		if row, ok := g.primary[id]; ok {
			found[id] = row
		}
	}
	return found
}

func (g *guarded) upsert(rows map[int64]stored) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, row := range rows {
		if old, ok := g.rows[id]; ok && row.Version < old.Version {
			g.refused = append(g.refused, row)
			continue
		}
		g.rows[id] = row
	}
}

// guardedSync returns the Sync with which a process follows the primary and writes to the store.
func guardedSync(
	load func([]int64) (map[int64]string, error), upsert func(map[int64]stored) error,
) consumer.Sync[int64, string] {
	return consumer.Sync[int64, string]{
		Table: "public.products", KeepStale: true,
		Load: func(_ context.Context, ids []int64) (map[int64]string, error) { return load(ids) },
		Upsert: func(_ context.Context, found []consumer.Item[int64, string]) error {
			rows := map[int64]stored{}
			for _, f := range found {
				rows[f.ID] = stored{f.Row, f.Version}
			}
			return upsert(rows)
		},
		Delete: func(_ context.Context, missing []consumer.Ref[int64]) error {
			return fmt.Errorf("row %d is missing", missing[0].ID)
		},
	}
}

// serve makes primary and store available to other processes over HTTP.
func (g *guarded) serve(t *testing.T) string {
	t.Helper()
	mux := http.NewServeMux()

	mux.HandleFunc("/load", func(w http.ResponseWriter, r *http.Request) {
		var ids []int64
		if err := json.NewDecoder(r.Body).Decode(&ids); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		_ = json.NewEncoder(w).Encode(g.load(ids))
	})

	mux.HandleFunc("/upsert", func(w http.ResponseWriter, r *http.Request) {
		var rows map[int64]stored
		if err := json.NewDecoder(r.Body).Decode(&rows); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		g.upsert(rows)
	})

	mux.HandleFunc("/woken", func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-g.woken:
		case <-r.Context().Done():
		}
	})

	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

// processVariable is set to a spec when the test binary is to run as a process that syncs.
const processVariable = "CONSUMER_TEST_PROCESS"

type spec struct {
	Store          string // URL
	Brokers, Topic string

	Hold   bool // do not sync: hold every batch for ever, and report it
	Memory int
}

// runProcess is the main function of such a process. It freezes itself once, after it has loaded a
// row and before it writes it.
func runProcess(text string) error {
	var s spec
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		return err
	}

	on := &kafkaFixture{brokers: s.Brokers, topic: s.Topic}
	if s.Hold {
		cfg := on.config() // a session that ends would start a second handler for each partition
		cfg.Memory = s.Memory
		return runHandler(cfg, consumer.HandlerFunc(func(ctx context.Context, _ []kafkasync.Message) error {
			_, err := fmt.Fprintln(os.Stdout, "holding")
			<-ctx.Done()
			return err
		}))
	}

	var frozen atomic.Bool
	h := guardedSync(func(ids []int64) (found map[int64]string, err error) {
		err = callStore(s.Store+"/load", ids, &found)
		return found, err
	}, func(rows map[int64]stored) error {
		if !frozen.Swap(true) {
			// Signal delivery is asynchronous, and the process must not continue before it.
			err := errors.Join(syscall.Kill(os.Getpid(), syscall.SIGSTOP), callStore(s.Store+"/woken", nil, nil))
			if err != nil {
				return err
			}
		}
		return callStore(s.Store+"/upsert", rows, nil)
	})

	return runHandler(on.shortSessionConfig(), h)
}

func runHandler(cfg consumer.Config, h consumer.Handler) error {
	c, err := consumer.New(cfg)
	if err != nil {
		return err
	}
	return c.Run(context.Background(), h)
}

func callStore(url string, question, answer any) error {
	body, err := json.Marshal(question)
	if err != nil {
		return err
	}

	req, err := http.NewRequestWithContext(context.Background(), http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s: %s", resp.Status, text)
	}
	if answer == nil {
		return nil
	}
	return json.NewDecoder(resp.Body).Decode(answer)
}

// A process loads a row and is frozen for longer than its session. When it wakes up, another
// process has stored a newer row.
func TestVersion_PreventsStaleWriteByPausedProcess(t *testing.T) {
	tier.Set(t, tier.Kafka)
	tests := []struct {
		name string
		next func(s *kafkaFixture, first kafkasync.Message) kafkasync.Message
	}{
		{"a newer change", func(s *kafkaFixture, _ kafkasync.Message) kafkasync.Message { return s.change(1) }},
		// The row was loaded before the change in its message was visible.
		{
			"the delay message",
			func(_ *kafkaFixture, first kafkasync.Message) kafkasync.Message { return delayMessage(first) },
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := newKafkaFixture(t, 1)
			g := &guarded{primary: map[int64]string{1: "old"}, rows: map[int64]stored{}, woken: make(chan struct{})}
			first := s.change(1)
			s.put(t, 0, first)
			p := s.startProcess(t, spec{Store: g.serve(t), Brokers: s.brokers, Topic: s.topic})
			eventually(t, "the process is frozen with the row", func() bool { return isStopped(p.Process.Pid) })

			g.set(1, "new")
			next := tt.next(s, first)
			s.put(t, 0, next)
			run(t, s.config(), guardedSync(
				func(ids []int64) (map[int64]string, error) { return g.load(ids), nil },
				func(rows map[int64]stored) error {
					g.upsert(rows)
					return nil
				}))
			want := stored{"new", consumer.Version(&next)}
			eventually(t, "another process has stored the new row", func() bool { return g.get(1) == want })
			eventually(t, "the new row is committed", func() bool { return s.committed(t, 1)[0] == 2 })

			if err := p.Process.Signal(syscall.SIGCONT); err != nil {
				t.Fatal(err)
			}
			close(g.woken)
			eventually(t, "the resumed process has tried to write the old row", func() bool {
				g.mu.Lock()
				defer g.mu.Unlock()
				return len(g.refused) > 0
			})

			if got := g.get(1); got != want {
				t.Errorf("got %+v stored, want %+v", got, want)
			}
			if old := (stored{"old", consumer.Version(&first)}); g.refused[0] != old {
				t.Errorf("got %+v refused, want %+v", g.refused[0], old)
			}
			if got := s.committed(t, 1)[0]; got != 2 {
				t.Errorf("got offset %d committed, want 2: the frozen process must not commit", got)
			}
		})
	}
}

// startProcess starts a process that runs runProcess. It ends with the test.
func (f *kafkaFixture) startProcess(t testing.TB, what spec) *exec.Cmd {
	t.Helper()
	executable, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := json.Marshal(what)
	if err != nil {
		t.Fatal(err)
	}

	var said syncBuffer
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), executable)
	cmd.Env = append(os.Environ(), processVariable+"="+string(encoded))
	cmd.Stdout, cmd.Stderr = &said, &said
	// The process ends with the test binary, even if that is killed.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("the process said:\n%s", &said)
		}
	})
	return cmd
}

// isStopped reports whether a process has been stopped by a signal.
func isStopped(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	return len(fields) > 0 && string(fields[0]) == "T"
}
