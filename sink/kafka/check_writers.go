package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// checkWriters returns a warning for each pipeline of another config file that has written recent
// records to the topics, and one for all other programs. It skips what it cannot read in time,
// because publishing does not require the Read ACL.
func checkWriters(ctx context.Context, cfg Config, topics []Topic) (findings []kafkasync.Finding) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	reader := NewRecords(cfg, "kafkasync")
	defer reader.Close()

	topics = slicesx.WithoutFunc(topics, func(t Topic) bool { return t.Pipelines == nil })
	writers, _ := scan.FindWriters(ctx, reader, topicNames(topics)) // the other checks report errors

	byPipeline := map[string][]string{}
	for _, t := range topics {
		for _, w := range writers[t.Name].Found {
			if !slices.Contains(t.Pipelines, w.Pipeline) {
				byPipeline[w.Pipeline] = slicesx.AppendNew(byPipeline[w.Pipeline], t.Name)
			}
		}
	}

	for _, pipeline := range slices.Sorted(maps.Keys(byPipeline)) {
		findings = append(findings, otherWriterFinding(pipeline, byPipeline[pipeline]))
	}
	return findings
}

// otherWriterFinding describes the topics of another pipeline, or for "" those of other programs.
func otherWriterFinding(pipeline string, topics []string) kafkasync.Finding {
	const maxListed = 10
	listed := human.PluralizeWithoutCommas(len(topics), "topic") + ": " + human.AbridgedList(topics, maxListed)

	if pipeline == "" {
		return finding.Warning(finding.SharedTopic, "another program has written recent records to "+listed,
			"the readers of those records would get ids too, and in a compacted topic an id replaces the record with its key",
			`give the tables other topics, as with topic: "{pipeline}.{table}" in their rules; `+
				`or, if every reader can tell the records apart, set shared: true in the rules`)
	}

	return finding.Warning(finding.SharedTopic,
		fmt.Sprintf("the pipeline %s, which is not in this config file, has written recent messages to %s", pipeline, listed),
		"a consumer could confuse the rows of the two pipelines' databases. "+
			"A TRUNCATE in one database could make the consumer remove the rows of both databases",
		`set topic: "{pipeline}.{table}" in the table rules of one of the two pipelines, `+
			`and switch that pipeline's consumers to the new topics; `+
			`or, if every consumer keeps the pipelines apart, set shared: true in the rules. `+
			`No action is needed if the other pipeline was removed or renamed`)
}
