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
	"github.com/kafkasync/kafkasync/internal/lib/step"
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
	insert := func(text string) string { return InsertPipelineName(text, pipeline) }
	if insert(fault.Fix) != fault.Fix {
		fault.WithFix(fault.FixSteps().Map(insert))
	}
	if text := insert(err.Error()); text != err.Error() {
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

// NoResponse is the headline for a database that hangs, whichever connection notices that.
const NoResponse = "the database server does not respond"

// NoResponseFault returns the Fault for a database that hangs, or whose packets are lost. urlKey
// names its URL in the config file.
func NoResponseFault(class kafkasync.Class, urlKey string, cause error) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class:       class,
		Kind:        faultkind.DatabaseUnreachable,
		What:        NoResponse,
		Err:         cause,
		Unreachable: true,
		Fix: "check whether the database server hangs or is overloaded, and check the network to it\n" +
			"if it has never responded, correct host and port in " + urlKey + ", or allow the connection through the firewall",
	}
}

// NewRetryableFault returns a Fault of class Wait: the pipeline retries until the cause is removed.
func NewRetryableFault[T string | step.List](what string, fix T) *kafkasync.Fault {
	return new(kafkasync.Fault{Class: kafkasync.Wait, What: what}).WithFix(step.From(fix))
}

// DatabaseKindChangedFault returns the Fault for a pipeline whose stored position is from a
// different kind of database than the configured source.
func DatabaseKindChangedFault(configuredKind, position string) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the source is now %s, but the stored position is from a different kind of database: %s",
			configuredKind, position),
	}).WithFix("correct the source in the config file; or, if this server replaces the previous one, run: " + step.Command(NewSlot))
}

// Fix is a remedy that is suggested to the operator. Text is the whole advice. SQL is only the
// statements in Text, which `kafkasync init` lists: see kafkasync.Finding.SQL.
type Fix struct {
	Text step.List
	SQL  string
}

// SQLFix returns a suggested remedy that consists of SQL statements, followed by a comment or by
// statements that need an operator's decision.
func SQLFix(sql, remark string) Fix { return Fix{Text: step.SQL(sql + remark), SQL: sql} }

// Append returns the Fix with more text in its last step.
func (f Fix) Append(text string) Fix {
	all := f.Text.All()
	if len(all) == 0 {
		return Fix{Text: step.Prose(text)}
	}

	all[len(all)-1].Text += text
	return Fix{Text: kafkasync.NewSteps(all...), SQL: f.SQL}
}

// ToRetryableFault returns a Fault of class Wait (retried until the cause is removed) that suggests
// f as the remedy.
func (f Fix) ToRetryableFault(what string) *kafkasync.Fault {
	return new(kafkasync.Fault{Class: kafkasync.Wait, What: what, SQL: f.SQL}).WithFix(f.Text)
}
