package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// recordsToSample is how many records of a topic FindOtherWriters reads.
const recordsToSample = 100

// OtherWriters holds, for each pipeline of another config file, the topics that it has written to.
type OtherWriters map[string][]string

// FindOtherWriters reads the topics' latest messages, to find out which pipelines wrote them. It
// checks only topics whose Pipelines field is set. It skips topics that it cannot read within 10 s,
// because publishing does not require the Read ACL.
func FindOtherWriters(ctx context.Context, cfg Config, topics []Topic) OtherWriters {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	topics = slicesx.WithoutFunc(topics, func(t Topic) bool { return t.Pipelines == nil })
	writers := findRecentWriters(ctx, cfg, largestPartitions(ctx, cfg, topicNames(topics)))

	shared := OtherWriters{}
	for _, t := range topics {
		for pipeline := range writers[t.Name] {
			if !slices.Contains(t.Pipelines, pipeline) {
				shared[pipeline] = append(shared[pipeline], t.Name)
			}
		}
	}
	return shared
}

// Findings returns a warning (finding K09) for each of the pipelines.
func (w OtherWriters) Findings() (findings []kafkasync.Finding) {
	for _, pipeline := range slices.Sorted(maps.Keys(w)) {
		const maxListed = 10
		names := w[pipeline]
		listed := strings.Join(names[:min(len(names), maxListed)], ", ")
		if len(names) > maxListed {
			listed += ", ..."
		}

		findings = append(findings, finding.Warning(finding.SharedTopic,
			fmt.Sprintf("the pipeline %s, which is not in this config file, has written recent messages to %s: %s",
				pipeline, human.PluralizeWithoutCommas(len(names), "topic"), listed),
			"a consumer could confuse the rows of the two pipelines' databases. "+
				"A TRUNCATE in one database could make the consumer remove the rows of both databases",
			`set topic: "{pipeline}.{table}" in the table rules of one of the two pipelines, `+
				`and switch that pipeline's consumers to the new topics; `+
				`or, if every consumer keeps the pipelines apart, set shared: true in the rules. `+
				`No action is needed if the other pipeline was removed or renamed`))
	}
	return findings
}

// largestPartitions returns the partition with the most records for each non-empty topic.
func largestPartitions(ctx context.Context, cfg Config, topics []string) []rdkafka.PartitionOffsets {
	if len(topics) == 0 {
		return nil
	}

	admin, err := cfg.openAdmin()
	if err != nil {
		return nil
	}
	defer rdkafka.CloseWithTimeout(admin.Close)

	brokers := rdkafka.Offsets{Admin: admin, KeepLeaderless: true}
	partitions, err := brokers.ListPartitions(ctx, topics)
	if err != nil || brokers.FetchStartAndEndOffsets(ctx, partitions) != nil {
		return nil
	}

	found := map[string]rdkafka.PartitionOffsets{}
	for _, p := range partitions {
		if best := found[p.Topic]; p.End-p.Begin > best.End-best.Begin {
			found[p.Topic] = p
		}
	}
	return slices.Collect(maps.Values(found))
}

// findRecentWriters reads the last records of the given partitions. For each topic, it returns
// the set of pipelines that wrote these records.
func findRecentWriters(ctx context.Context, cfg Config, partitions []rdkafka.PartitionOffsets) map[string]map[string]bool {
	if len(partitions) == 0 {
		return nil
	}

	properties := rdkafka.DefaultProperties("kafkasync")
	maps.Copy(properties, cfg.Properties)
	maps.Copy(properties, map[string]string{
		"bootstrap.servers":             cfg.bootstrapServers(),
		"group.id":                      "kafkasync", // it joins no group
		"partition.assignment.strategy": "cooperative-sticky",
		"enable.auto.commit":            "false",
		"auto.offset.reset":             "error",
		"enable.partition.eof":          "true",
		"isolation.level":               "read_uncommitted",
		"fetch.wait.max.ms":             "20",
		"fetch.max.bytes":               "1048576",
		"message.max.bytes":             "1000000",
		"queued.min.messages":           strconv.Itoa(recordsToSample),
	})

	reader, err := rdkafka.NewConsumer(properties)
	if err != nil {
		return nil
	}
	defer reader.Close()
	reader.UseTokens(cfg.Token)

	positions := make([]rdkafka.Position, len(partitions))
	for i, p := range partitions {
		positions[i] = p.Key().At(max(p.Begin, p.End-recordsToSample))
	}
	feeds, err := reader.Assign(positions)
	if err != nil {
		return nil
	}

	writers := map[string]map[string]bool{}
	var records rdkafka.Records
	for i, feed := range feeds {
		found := map[string]bool{}
		left := partitions[i].End - positions[i].Offset
		for left > 0 && ctx.Err() == nil {
			if feed.ReadFetchedRecords(&records, recordsToSample, 64<<10) != nil {
				break
			}
			addWriters(found, &records)

			left -= int64(records.Len())
			if _, reached := records.PartitionEndOffset(); reached {
				break
			}
			if records.Len() == 0 {
				reader.Poll(5 * time.Millisecond)
			}
		}

		feed.Close()
		writers[positions[i].Topic] = found
	}
	return writers
}

func addWriters(pipelines map[string]bool, records *rdkafka.Records) {
	for i := range records.Len() {
		for name, value := range records.Headers(i) {
			if string(name) == "pipeline" {
				pipelines[string(value)] = true
			}
		}
	}
}
