package main_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

func TestConfigFile_InvalidFileReportsAllProblems(t *testing.T) {
	bad := writeTempFile(t, "bad.yaml", "kafak: 1\npipelines: 3\n")
	_, err := config.Load(bad)
	var problems config.Problems
	if !errors.As(err, &problems) || len(problems) < 2 {
		t.Fatalf("loading the file: got %v, want several problems", err)
	}

	for _, args := range [][]string{{"run"}, {"check"}, {"status"}, {"consume", "products"}} {
		got := runCommand(t.Context(), append(args, "-c", bad)...)
		if got.exit != 1 || got.stdout != "" {
			t.Errorf("%s: got exit %d and stdout %q, want 1 and nothing", args, got.exit, got.stdout)
		}
		if want := problems.Error() + "\n"; got.stderr != want {
			t.Errorf("%s: got %q, want the problems as they are: %q", args, got.stderr, want)
		}
	}
}

func TestConfigFile_MissingFileFails(t *testing.T) {
	t.Chdir(t.TempDir())
	const one = "there is no file kafkasync.yaml: create it with kafkasync init"
	const both = "neither ./kafkasync.yaml nor /etc/kafkasync/kafkasync.yaml exists: " +
		"create a config file with 'kafkasync init'"

	for line, want := range map[string]string{
		"run": one, "check": both, "status": both, "consume products": both,
		"backfill list": both, "consumer lag indexer": both, "recover shop --new-slot": both,
	} {
		got := runCommand(t.Context(), strings.Fields(line)...)
		if got.exit != 1 || strings.Count(got.stderr, want) != 1 {
			t.Errorf("%s: got exit %d and %q, want 1, the searched paths and the init command",
				line, got.exit, got.stderr)
		}
	}
}

func TestConfigFile_FallsBackToSystemWideFile(t *testing.T) {
	t.Chdir(t.TempDir())
	installed := configFile(t)
	if got, err := main.FirstFile("kafkasync.yaml", installed); err != nil || got != installed {
		t.Errorf("got %q, %v, want %q", got, err, installed)
	}

	if err := os.WriteFile("kafkasync.yaml", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := main.FirstFile("kafkasync.yaml", installed); err != nil || got != "kafkasync.yaml" {
		t.Errorf("got %q, %v, want the file in the working directory", got, err)
	}
}

// Its token and certificate must not be used for a node of another cluster.
func TestSystemWideConfig_TokenIsSentOnlyToNodesListedInThatFile(t *testing.T) {
	const rest = `
kafka: {brokers: ["k:9092"]}
pipelines: [{name: shop, source: {postgres: {url: "${NOT_SET}"}}, tables: [{match: public.products}]}]
`
	alone := writeTempFile(t, "kafkasync.yaml", `http: {listen: "0.0.0.0:7480"}`+rest)
	threeNodes := writeTempFile(t, "kafkasync.yaml", `cluster: {nodes: [
  {id: a, raft: "10.0.0.1:7400", http: "10.0.0.1:7480", http_listen: "0.0.0.0:7481"},
  {id: b, raft: "10.0.0.2:7400", http: "10.0.0.2:7480"}, {id: c, raft: "10.0.0.3:7400", http: "10.0.0.3:7480"}]}`+rest)
	everywhere := writeTempFile(t, "kafkasync.yaml", `http: {listen: ":7480"}`+rest)
	local := writeTempFile(t, "kafkasync.yaml", `http: {listen: "localhost:7480"}`+rest)

	name, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}

	tests := []struct {
		// the expected error of an admin command; "" if the file belongs to that node
		path, address, refused string
	}{
		{alone, "127.0.0.1:7480", ""},
		{alone, "localhost:7480", ""},
		{alone, "[::1]:7480", ""},
		{alone, name + ":7480", ""},
		{everywhere, "127.0.0.1:7480", ""},
		{local, "127.0.0.1:7480", ""},
		{alone, "127.0.0.1:7499", "127.0.0.1:7499 is not the address of a node in " + alone},
		{alone, "192.0.2.1:7480", "192.0.2.1:7480 is not the address of a node in " + alone},
		{threeNodes, "10.0.0.2:7480", ""},
		{threeNodes, "localhost:7481", ""},
		{threeNodes, "10.0.0.4:7480", "10.0.0.4:7480 is not the address of a node in " + threeNodes},
		{t.TempDir(), "127.0.0.1:7480", "is a directory"},
	}

	addresses, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addresses {
		if one, ok := a.(*net.IPNet); ok {
			tests = append(tests, struct{ path, address, refused string }{
				alone, net.JoinHostPort(one.IP.String(), "7480"), "",
			})
		}
	}

	for _, tt := range tests {
		use, err := main.UseInstalled(tt.path, tt.address, true)
		if use != (tt.refused == "") || use != (err == nil) ||
			err != nil && !strings.Contains(err.Error(), tt.refused) {
			t.Errorf("a command to %s: got %t, %v, want the error %q", tt.address, use, err, tt.refused)
		}
		if use, err := main.UseInstalled(tt.path, tt.address, false); use != (tt.refused == "") || err != nil {
			t.Errorf("a query to %s: got %t, %v, want %t and no error", tt.address, use, err, tt.refused == "")
		}
	}
}

// A second terminal rarely has the node's environment variables.
func TestConfigFile_CommandRequiresOnlyEnvVarsItUses(t *testing.T) {
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			_, _ = io.WriteString(w, `{"done": true, "text": "done"}`)
			return
		}
		_, _ = io.WriteString(w, `{"cluster": {"leader": "a"}, "pipelines": [{"name": "shop"}]}`)
	})
	path := func(token string) string {
		return writeTempFile(t, "kafkasync.yaml", `
http: {listen: "`+address+`", token: "`+token+`"}
kafka: {brokers: ["`+startKafka(t)+`"]}
pipelines:
  - name: shop
    source: {postgres: {url: "${URL_NOT_SET}", password: "${PASSWORD_NOT_SET}"}}
    tables: [{match: public.products, topic: products}]
`)
	}
	set, unset := path("s3cret"), path("${TOKEN_NOT_SET}")

	for _, line := range []string{
		"status", "backfill list", "position show shop",
		"consume products --from-beginning --limit 0", "consumer lag indexer --topic products",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		if strings.HasPrefix(line, "consume ") {
			cancel() // it continues until it is interrupted
		}
		if got := runCommand(ctx, append(strings.Fields(line), "-c", unset)...); got.exit != 0 {
			t.Errorf("%s: got %+v, want success", line, got)
		}
		cancel()
	}

	for _, line := range []string{
		"recover shop --new-slot", "gap close shop public.products --yes",
		"pipeline pause shop", "backfill cancel 7",
	} {
		if got := runCommand(t.Context(), append(strings.Fields(line), "-c", set)...); got.exit != 0 {
			t.Errorf("%s: got %+v, want success", line, got)
		}
		got := runCommand(t.Context(), append(strings.Fields(line), "-c", unset)...)
		if got.exit != 1 || !strings.Contains(got.stderr, "TOKEN_NOT_SET is not set") ||
			strings.Contains(got.stderr, "PASSWORD") {
			t.Errorf("%s without its token: got %+v, want only that variable named", line, got)
		}
	}

	for _, line := range []string{"check", "run"} {
		got := runCommand(t.Context(), line, "-c", set)
		if got.exit != 1 || !strings.Contains(got.stderr, "PASSWORD_NOT_SET is not set") {
			t.Errorf("%s: got %+v, want the password's variable named", line, got)
		}
	}
}

// A node runs, serves its status and shuts down gracefully although both of its servers are down.
func TestRun_ServesUntilInterrupted(t *testing.T) {
	address := devtest.FreeAddress(t)
	dir := "data_dir: '" + t.TempDir() + "'"
	path := configFile(t, "http: {listen: '"+address+"', read_token: secret}", dir)

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var stdout, stderr bytes.Buffer
	exit := make(chan int, 1)
	var running sync.WaitGroup
	running.Go(func() {
		exit <- main.Run(ctx, []string{"run", "-c", path, "--node", "n1", "--log-format", "json"}, &stdout, &stderr)
	})

	status := waitUntil(t, exit, func() (result, bool) {
		got := runCommand(t.Context(), "status", "-c", path)
		return got, got.exit == 0 && strings.Contains(got.stdout, "leader n1") &&
			strings.Contains(got.stdout, "waiting")
	})
	for _, want := range []string{"shop", "to fix: "} {
		if !strings.Contains(status.stdout, want) {
			t.Errorf("status: got %q, want %q in it", status.stdout, want)
		}
	}

	// The findings about this machine depend on which node owns the data directory.
	broker := startKafka(t)
	for name, tt := range map[string]struct{ http, dataDir, dir, address string }{
		"the same file":    {address, dir, "ok ", "ok "},
		"another address":  {devtest.FreeAddress(t), dir, "error ", "ok "},
		"another data_dir": {address, "data_dir: '" + t.TempDir() + "'", "ok ", "error "},
	} {
		got := runFailingCheck(t, configFileWithBroker(t, broker,
			"http: {listen: '"+tt.http+"'}", tt.dataDir, "cluster: {nodes: [{id: n1}]}"))
		if got["C02"] != tt.dir || got["C05"] != tt.address {
			t.Errorf("check with %s: got %v, want C02 %q and C05 %q", name, got, tt.dir, tt.address)
		}
	}

	interrupt()
	running.Wait()
	if got := <-exit; got != 0 {
		t.Errorf("exit: got %d, want 0 after an interruption; stderr: %s", got, stderr.String())
	}

	if stdout.Len() != 0 {
		t.Errorf("stdout: got %q, want nothing", stdout.String())
	}

	first, _, _ := strings.Cut(stderr.String(), "\n")
	var line struct{ Msg, Version, Node string }
	if err := json.Unmarshal([]byte(first), &line); err != nil {
		t.Fatalf("reading the first line of the log %q: %v", first, err)
	}
	if line.Msg != "starting" || line.Version != main.ReadBuild().Version || line.Node != "n1" {
		t.Errorf("the first line of the log: got %q, want version and node", first)
	}
}

// waitUntil polls ask. It fails the test if the node exits or a minute passes.
func waitUntil(t *testing.T, exit chan int, ask func() (result, bool)) result {
	t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	timeout := time.After(time.Minute)

	for {
		got, ok := ask()
		if ok {
			return got
		}

		select {
		case code := <-exit:
			t.Fatalf("the node ended with %d; the last answer was %+v", code, got)
		case <-timeout:
			t.Fatalf("a minute has passed; the last answer was %+v", got)
		case <-tick.C:
		}
	}
}
