package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// token is the measured node's API token (http.token), which is required to start a backfill.
const token = "bench"

// longDelay is a delay so long that no message is sent a second time during
// the run. The messages still carry the usual delay header.
const longDelay = 6 * time.Hour

const configText = `
name: %s
data_dir: %s
http: {listen: %q, token: %s}
kafka:
  brokers: [%q]
pipelines:
  - name: %s
    source: %s
    backfill: off
    backfill_rate: max
    tables:
      - {match: %q, topic: %s, delay: %s%s}
`

// program is a kafkasync binary with its config file, HTTP address and log file.
type program struct {
	binary, file, address, log string
	parsePosition              func(position string) (logPosition, error)
}

// buildKafkasync builds kafkasync, unless -binary names a program.
func (b *bench) buildKafkasync(ctx context.Context) (binary string, err error) {
	if b.o.binary != "" {
		return b.o.binary, nil
	}
	b.progressf("building kafkasync")
	binary = filepath.Join(b.dir, "kafkasync")
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=auto", "-o", binary, "github.com/kafkasync/kafkasync/cmd/kafkasync")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building kafkasync: %w: %s", err, out)
	}
	return binary, nil
}

// earlierLabel names the program of -before in the report.
const earlierLabel = "the earlier kafkasync"

// withEarlierProgram returns a copy of b that starts the program of -before. The two share the
// servers, and take turns on one data directory.
func (b *bench) withEarlierProgram() *bench {
	node := *b.program
	node.binary = b.o.before

	earlier := *b
	earlier.binary = b.o.before
	earlier.program = &node
	return &earlier
}

// writeNodeConfig writes the config file of a node with its own data directory and pipeline.
// childTable names a child table whose changes republish the parent row in products, or is "" for
// none.
func (b *bench) writeNodeConfig(ctx context.Context, pipeline, topic, childTable string) (*program, error) {
	p := &program{binary: b.binary, file: filepath.Join(b.dir, pipeline+".yaml"), log: filepath.Join(b.dir, pipeline+".log"), parsePosition: b.db.parsePosition}
	var err error
	if p.address, err = devstack.FreeAddress(ctx); err != nil {
		return nil, err
	}
	table := b.db.labelsAndSampleHeaders().table
	var format, registry string // omitted for JSON: an older -binary may not know these keys
	if b.registry != nil {
		format, registry = ", format: "+b.o.format, fmt.Sprintf("registry: {url: %q}", b.registry.URL())
	}
	text := registry + fmt.Sprintf(configText, pipeline, filepath.Join(b.dir, pipeline+".data"), p.address, token, b.kafka.Brokers(), pipeline, b.db.sourceConfig(), table, topic, longDelay, format)
	if childTable != "" {
		text += fmt.Sprintf("      - {match: %q, publish: false, touches: [{%s: {id: product_id}}]}\n", childTable, table)
	}
	if err := os.WriteFile(p.file, []byte(text), 0o600); err != nil {
		return nil, fmt.Errorf("writing the configuration: %w", err)
	}
	return p, nil
}

// process is a running program that the benchmark measures.
type process struct{ *devstack.Process }

// startNode closes the replication connections of earlier nodes, and starts a kafkasync node.
func (b *bench) startNode(ctx context.Context, p *program) (process, error) {
	if err := b.db.endReplicationConns(ctx); err != nil {
		return process{}, err
	}
	started, err := devstack.StartProcess("kafkasync", exec.CommandContext(ctx, p.binary, "run", "-c", p.file), p.log)
	return process{started}, err
}

// checkAlive returns an error with the tail of the output if the process has exited.
func (p process) checkAlive() error {
	select {
	case <-p.Ended():
		return fmt.Errorf("process %d has ended by itself:\n%s", p.PID(), p.Tail(30))
	default:
		return nil
	}
}

// stop shuts a node down cleanly.
func (p process) stop() error {
	if err := p.SignalAndWait(syscall.SIGTERM); err != nil {
		return err
	}
	if code := p.ExitCode(); code != 0 {
		return fmt.Errorf("stopping kafkasync: exit status %d:\n%s", code, p.Tail(30))
	}
	return nil
}

// fetchCheckpoint asks the program for the position of its checkpoint. It returns an error if the
// pipeline has stopped.
func (p *program) fetchCheckpoint(ctx context.Context) (logPosition, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var status api.Status
	if _, err := p.callHTTPAPI(ctx, http.MethodGet, "/api/status", nil, &status); err != nil {
		return 0, err
	}
	if len(status.Pipelines) != 1 || status.Pipelines[0].State == "stopped" {
		return 0, fmt.Errorf("the pipeline does not run: %+v", status.Pipelines)
	}
	return p.parsePosition(status.Pipelines[0].Position)
}

// callHTTPAPI sends an HTTP request to the node, and decodes the response.
func (p *program) callHTTPAPI(ctx context.Context, method, path string, payload, resp any) (code int, err error) {
	body, err := json.Marshal(payload)
	if err != nil {
		return 0, fmt.Errorf("asking kafkasync: %w", err)
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://"+p.address+path, bytes.NewReader(body))
	if err != nil {
		return 0, fmt.Errorf("asking kafkasync: %w", err)
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	got, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, fmt.Errorf("asking kafkasync: %w", err)
	}
	defer got.Body.Close() //nolint:errcheck // it was only read
	if got.StatusCode != http.StatusOK {
		_, err = io.Copy(io.Discard, got.Body)
		return got.StatusCode, err
	}
	return got.StatusCode, json.NewDecoder(got.Body).Decode(resp)
}
