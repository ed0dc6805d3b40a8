package setup

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Finding is a check result together with the name of its pipeline. Pipeline is "" if the result
// does not concern a single pipeline.
type Finding struct {
	kafkasync.Finding

	Pipeline string `json:"pipeline,omitempty"`

	// subject is the table or topic that the finding is about, or "". cause is then What without it.
	subject, cause string
}

func inPipeline(pipeline string, found []kafkasync.Finding) []Finding {
	return slicesx.Map(found, func(f kafkasync.Finding) Finding { return Finding{Finding: f, Pipeline: pipeline} })
}

// aboutTables is inPipeline for findings that may be about the tables of the pipeline's database.
func aboutTables(pipeline string, tables tableSet, found []kafkasync.Finding) []Finding {
	all := inPipeline(pipeline, found)
	for i := range all {
		if table, cause := tables.splitFinding(all[i].What); table != "" {
			all[i].subject = table
			all[i].cause = cause
		}
	}
	return all
}

// topicInFinding matches the name that follows the word in a finding about a topic.
var topicInFinding = regexp.MustCompile(`\btopic ([\w.-]+)`)

// aboutTopics is aboutTables for the findings about Kafka.
func aboutTopics(topics []kafka.Topic, found []kafkasync.Finding) []Finding {
	isTopic := slicesx.Set(slicesx.Map(topics, func(t kafka.Topic) string { return t.Name }))

	all := inPipeline("", found)
	for i := range all {
		if m := topicInFinding.FindStringSubmatch(all[i].What); m != nil && isTopic[m[1]] {
			all[i].subject = m[1]
			all[i].cause = strings.Replace(all[i].What, m[0], "", 1)
		}
	}
	return all
}

func isError(f kafkasync.Finding) bool { return f.Severity == kafkasync.SeverityError }

func hasFinding(found []kafkasync.Finding, id string) bool {
	return slices.ContainsFunc(found, func(f kafkasync.Finding) bool { return f.ID == id })
}

// splitErrors returns the errors that were joined into err.
func splitErrors(err error) []error {
	if err == nil {
		return nil
	}

	joined, ok := err.(interface{ Unwrap() []error }) // only err itself, not an error that it wraps
	if !ok {
		return []error{err}
	}
	return joined.Unwrap()
}
