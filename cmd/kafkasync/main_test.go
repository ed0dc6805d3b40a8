package main_test

import (
	"bytes"
	"context"
	"flag"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// result is the output and the exit status of a command line.
type result struct {
	exit           int
	stdout, stderr string
}

// runCommand runs a command line in this process.
func runCommand(ctx context.Context, args ...string) result {
	var stdout, stderr bytes.Buffer
	exit := main.Run(ctx, args, &stdout, &stderr)
	return result{exit, stdout.String(), stderr.String()}
}

// checkGolden compares output with a golden file in testdata, which -update rewrites.
func checkGolden(t *testing.T, name, got string) {
	t.Helper()

	file := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
			t.Fatalf("writing the golden file: %v", err)
		}
	}

	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatalf("reading the golden file: %v", err)
	}
	if got != string(want) {
		t.Errorf("%s differs\ngot:\n%s\nwant:\n%s", file, got, want)
	}
}

// writeTempFile writes a file into a temporary directory and returns its path.
func writeTempFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatalf("writing %s: %v", name, err)
	}
	return path
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	var lc net.ListenConfig
	ln, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatalf("listening: %v", err)
	}
	return ln
}

// configFile writes a config file whose servers do not exist, and appends lines to it.
func configFile(t *testing.T, lines ...string) string {
	t.Helper()
	return configFileWithBroker(t, devtest.FreeAddress(t), lines...)
}

// configFileWithBroker is configFile with Kafka at the given address.
func configFileWithBroker(t *testing.T, broker string, lines ...string) string {
	t.Helper()
	return writeTempFile(t, "kafkasync.yaml", strings.Join(append([]string{
		"kafka:",
		"  brokers: ['" + broker + "']",
		"pipelines:",
		"  - name: shop",
		"    source: {postgres: {url: 'postgres://cdc@" + devtest.FreeAddress(t) + "/shop'}}",
		"    tables:",
		"      - {match: public.products, topic: products}",
		"      - {match: public.*}",
	}, lines...), "\n")+"\n")
}

// startKafka starts an in-process Kafka with the single-partition topic products.
func startKafka(t *testing.T) string {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "products"))
	if err != nil {
		t.Fatalf("starting a Kafka: %v", err)
	}
	t.Cleanup(cluster.Close)
	return cluster.ListenAddrs()[0]
}
