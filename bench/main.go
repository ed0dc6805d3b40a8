package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/kafkasync/kafkasync/bench/rig"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()

	o, err := parseFlags(os.Args[1:], os.Stderr)
	if err == nil {
		err = run(ctx, o, os.Stdout, os.Stderr)
	}

	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run starts the servers, measures the selected parts, and writes the report.
func run(ctx context.Context, o *options, out, progress io.Writer) (err error) {
	r := &rig.Rig{Options: o.Options, Progress: progress}
	defer func() { err = errors.Join(err, r.Close()) }()

	if !o.usesProducts() {
		r.Rows = 1 // the other parts create their own tables
	}
	if o.Runs(partGap) {
		r.Rows = max(r.Rows, o.LatencyUpdates()+1)
	}
	if err := r.Start(ctx, o.furtherComponents()...); err != nil {
		return err
	}

	text, err := measure(ctx, o, r)
	if err != nil {
		return err
	}

	if _, err := io.WriteString(out, text); err != nil {
		return fmt.Errorf("printing the result: %w", err)
	}
	if o.out == "" {
		return nil
	}

	if err := errors.Join(os.MkdirAll(filepath.Dir(o.out), 0o755), os.WriteFile(o.out, []byte(text), 0o644)); err != nil {
		return fmt.Errorf("writing the result: %w", err)
	}
	return nil
}

// measure runs the benchmark of each selected part once, and returns the report.
func measure(ctx context.Context, o *options, r *rig.Rig) (string, error) {
	head, err := describeEnvironment(ctx, o, r)
	if err != nil {
		return "", err
	}

	var rest strings.Builder
	for _, p := range slices.CompactFunc(o.selectedParts(), func(a, b part) bool { return a.benchmark == b.benchmark }) {
		if p.needsEngine {
			if err := r.StartEngine(ctx); err != nil {
				return "", err
			}
		}

		section, err := p.benchmark.Measure(ctx, r)
		if err != nil {
			return "", fmt.Errorf("the part %s: %w", p.name, err)
		}

		if p.leads {
			head += section
		} else {
			rest.WriteString(section)
		}
	}
	return head + rest.String(), nil
}
