package main

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
)

// describeEnvironment returns the report's first table: the machine, the versions and the settings.
func describeEnvironment(ctx context.Context, o *options, r *rig.Rig) (string, error) {
	revision, err := kafkasyncRevision(ctx, r.Binary)
	if err != nil {
		return "", err
	}
	_, librdkafka := ck.LibraryVersion()
	cores := fmt.Sprintf("%s, %d cores for everything: servers, kafkasync, writers", machine.Processor(), runtime.NumCPU())

	text := report.Header("", "") +
		report.Row("date", time.Now().UTC().Format("2006-01-02 15:04 MST")) +
		report.Row("command", "`"+o.command+"`") +
		report.Row("kafkasync", revision) +
		report.Row("machine", cores) +
		report.Row("memory", machine.TotalMemory()) +
		report.Row("kernel", machine.Kernel()) +
		report.Row("Kafka", r.Kafka.Version()+", one broker, 12 partitions, acks=all") +
		report.Row("Go, librdkafka", runtime.Version()+", "+librdkafka) +
		report.Row("rounds", fmt.Sprint(r.Rounds, ", in each all that is compared on the same log or topic, in turns")) +
		report.Row("load average before", machine.LoadAverage())

	version, rowBytes, err := r.DB.Describe(ctx)
	if err != nil {
		return "", fmt.Errorf("describing the database: %w", err)
	}
	text += report.Row(r.DB.Labels().Server, version)

	if o.usesProducts() {
		text += report.Row("rows", fmt.Sprintf("%d of %.0f bytes in 11 columns", r.Rows, rowBytes))
	}
	return text, nil
}

// kafkasyncRevision returns the revision from which kafkasync was built.
func kafkasyncRevision(ctx context.Context, binary string) (string, error) {
	out, err := exec.CommandContext(ctx, binary, "version").Output()
	if err != nil {
		return "", fmt.Errorf("asking kafkasync for its version: %w", err)
	}

	for line := range strings.Lines(string(out)) {
		if rest, ok := strings.CutPrefix(line, "revision"); ok {
			return strings.TrimSpace(rest), nil
		}
	}
	return "unknown", nil
}
