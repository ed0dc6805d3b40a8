package setup

import (
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Finding is a check result together with the name of its pipeline. Pipeline is "" if the result
// does not concern a single pipeline.
type Finding struct {
	kafkasync.Finding

	Pipeline string `json:"pipeline,omitempty"`
}

func inPipeline(pipeline string, found []kafkasync.Finding) []Finding {
	return slicesx.Map(found, func(f kafkasync.Finding) Finding { return Finding{Finding: f, Pipeline: pipeline} })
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
