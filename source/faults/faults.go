// Package faults converts database errors into kafkasync.Fault values for operators. It contains
// the parts that Postgres, MySQL and MariaDB share.
package faults

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// Pipeline is a placeholder for the pipeline's name in the fix of a Fault. WithPipelineName and
// InsertPipelineName replace it.
const Pipeline = "PIPELINE"

// Fixes that apply to all databases.
const (
	NewSlot = "kafkasync recover " + Pipeline + " --new-slot # skips the missing changes and resumes at the current position; " +
		"the affected tables are then resent, unless backfills are disabled"
	Check = "run kafkasync check, which prints the SQL statement that fixes this"
)

// WithPipelineName substitutes the pipeline's name into the fix of the Fault in err's chain, and
// into the text of the wrapping errors, which contains a copy of the fix.
func WithPipelineName(err error, pipeline string) error {
	var fault *kafkasync.Fault
	if !errors.As(err, &fault) {
		return err
	}
	fault.Fix = InsertPipelineName(fault.Fix, pipeline)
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

// InsertPipelineName substitutes the pipeline's name into a fix, unless the name is empty.
func InsertPipelineName(fix, pipeline string) string {
	if pipeline == "" {
		return fix
	}
	return strings.ReplaceAll(fix, Pipeline, pipeline)
}

// Classify wraps err with doing, which says what failed. explain returns the Fault of a known
// error, or nil, and the error to print with it. An unknown error, also a cancelled context,
// becomes a plain error, which is of class Retry. A Fault in err's chain is kept. Classify returns
// nil for nil.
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
	fault.What, fault.Err = doing+": "+fault.What, cause
	return fault
}

// WaitFault returns a Fault of class Wait.
func WaitFault(what, fix string) *kafkasync.Fault {
	return &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: fix}
}

// DatabaseKindChanged returns the Fault for a pipeline whose stored position is from a different
// kind of database than the configured source.
func DatabaseKindChanged(now, position string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the source is now %s, but the stored position is from a different kind of database: %s",
			now, position),
		Fix: "correct the source in the config file; or, if this server replaces the previous one, run: " + NewSlot,
	}
}

// Fix is the text of a fix, with the statements in it that init lists: see kafkasync.Finding.SQL.
type Fix struct{ Text, SQL string }

// SQLFix returns the Fix that consists of statements, followed by a remark.
func SQLFix(sql, remark string) Fix { return Fix{Text: sql + remark, SQL: sql} }

// Append returns the Fix with more text at its end.
func (f Fix) Append(text string) Fix { return Fix{Text: f.Text + text, SQL: f.SQL} }

// WaitFault returns a Fault of class Wait that has this fix.
func (f Fix) WaitFault(what string) *kafkasync.Fault {
	return &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: f.Text, SQL: f.SQL}
}
