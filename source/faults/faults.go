// Package faults converts database errors into kafkasync.Fault values for operators. It contains
// the parts that Postgres, MySQL and MariaDB share.
package faults

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// Pipeline is a placeholder for the pipeline's name as the first argument of a command in a Fault's
// suggested remedy (Fault.Fix). WithPipelineName and InsertPipelineName replace it.
const Pipeline = "PIPELINE"

// Suggested remedies (Fault.Fix) that apply to all databases.
const (
	NewSlot = "kafkasync recover " + Pipeline + " --new-slot # skips the missing changes and resumes at the current position; " +
		"the affected tables are then resent, unless backfills are disabled"
	Check = "run kafkasync check, which prints the SQL statement that fixes this"
)

// WithPipelineName replaces the placeholder PIPELINE with the pipeline's name in an error. It
// changes the suggested remedy (Fault.Fix) of the Fault in err's chain. It also changes the text of
// the errors that wrap the Fault, because that text contains a copy of the remedy.
func WithPipelineName(err error, pipeline string) error {
	var fault *kafkasync.Fault
	if !errors.As(err, &fault) {
		return err
	}
	// A fault of another package may be a context's cause, which other goroutines are reading.
	if fix := InsertPipelineName(fault.Fix, pipeline); fix != fault.Fix {
		fault.Fix = fix
	}
	if text := InsertPipelineName(err.Error(), pipeline); text != err.Error() {
		return &namedError{err, text}
	}
	return err
}

// namedError overrides the text of an error.
type namedError struct {
	error

	text string
}

func (e *namedError) Error() string { return e.text }
func (e *namedError) Unwrap() error { return e.error }

// InsertPipelineName substitutes the pipeline's name into the text of a suggested remedy, unless
// the name is empty.
func InsertPipelineName(fix, pipeline string) string {
	if pipeline == "" {
		return fix
	}
	return placeholder.ReplaceAllStringFunc(fix, func(command string) string {
		return strings.TrimSuffix(command, Pipeline) + quote.Shell(pipeline)
	})
}

// placeholder matches a command up to the placeholder. Elsewhere, the word is part of a name.
var placeholder = regexp.MustCompile(`\bkafkasync(?: [a-z]+){1,2} ` + Pipeline + `\b`)

// Classify converts a known error to a Fault, and prefixes the text with the name of the failed
// operation (`doing`). The `explain` callback recognizes errors: it returns the Fault, or nil for
// an unknown error, and also the cause to print.
//
// Unknown errors and context cancellation stay plain errors, which the pipeline retries. An
// existing Fault in err's chain is kept. Classify returns nil for nil.
func Classify(err error, doing string, explain func(error) (*kafkasync.Fault, error)) error {
	if err == nil {
		return nil
	}
	var known *kafkasync.Fault
	if errors.As(err, &known) || errors.Is(err, context.Canceled) {
		return fmt.Errorf("%s: %w", doing, err)
	}
	fault, cause := explain(err)
	if fault == nil {
		return fmt.Errorf("%s: %w", doing, cause)
	}
	if fault.Unreachable {
		fault.Kind = faultkind.DatabaseUnreachable
	}

	fault.Operation = doing
	fault.Cause = fault.What
	fault.What = doing + ": " + fault.What
	fault.Err = cause
	return fault
}

// NewRetryableFault returns a Fault of class Wait: the pipeline retries until the cause is removed.
func NewRetryableFault(what, fix string) *kafkasync.Fault {
	return &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: fix}
}

// DatabaseKindChangedFault returns the Fault for a pipeline whose stored position is from a
// different kind of database than the configured source.
func DatabaseKindChangedFault(configuredKind, position string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the source is now %s, but the stored position is from a different kind of database: %s",
			configuredKind, position),
		Fix: "correct the source in the config file; or, if this server replaces the previous one, run: " + NewSlot,
	}
}

// Fix is a remedy that is suggested to the operator. Text is the whole advice. SQL is only the
// statements in Text, which `kafkasync init` lists: see kafkasync.Finding.SQL. For ToPublish, see
// kafkasync.Fault.FixToPublish.
type Fix struct{ Text, SQL, ToPublish string }

// SQLFix returns a suggested remedy that consists of SQL statements, followed by a remark.
func SQLFix(sql, remark string) Fix { return Fix{Text: sql + remark, SQL: sql} }

// Append returns the Fix with more text at its end.
func (f Fix) Append(text string) Fix { return Fix{Text: f.Text + text, SQL: f.SQL} }

// ToRetryableFault returns a Fault of class Wait (retried until the cause is removed) that suggests
// f as the remedy.
func (f Fix) ToRetryableFault(what string) *kafkasync.Fault {
	return &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: f.Text, SQL: f.SQL, FixToPublish: f.ToPublish}
}
