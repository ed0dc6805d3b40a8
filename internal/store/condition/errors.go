package condition

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// maxTextRunes limits each part of an error that a condition keeps.
const maxTextRunes = 2000

// Error is an error that knows its condition. It keeps its kind when it is wrapped.
type Error struct {
	Kind    Kind
	Subject string
	Effect  Effect
	Tenants []string
	Loss    Loss
	Err     error
}

func (e *Error) Error() string { return e.Err.Error() }

func (e *Error) Unwrap() error { return e.Err }

// Mark returns an error of a kind, or nil if err is nil.
func Mark(kind Kind, effect Effect, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Kind: kind, Effect: effect, Err: err}
}

// Errors are the failures of independent steps. Each one is a condition.
type Errors []error

func (e Errors) Error() string { return errors.Join(e...).Error() }

func (e Errors) Unwrap() []error { return e }

// Join returns the errors that are not nil, or nil.
func Join(all ...error) error {
	all = slices.DeleteFunc(all, func(err error) bool { return err == nil })

	switch len(all) {
	case 0:
		return nil
	case 1:
		return all[0]
	}
	return Errors(all)
}

// DocumentError is the failure of one document. It keeps the id out of the error's own words.
type DocumentError struct {
	ID  string
	Err error
}

func (e *DocumentError) Error() string {
	return fmt.Sprintf("writing the document %q: %v", e.ID, e.Err)
}

func (e *DocumentError) Unwrap() error { return e.Err }

// TimeoutError is the failure of a request that got no response. Its condition dates from Since,
// and its text must quote no row.
type TimeoutError struct {
	Since time.Time // when the request was sent
	Err   error
}

func (e *TimeoutError) Error() string { return e.Err.Error() }

func (e *TimeoutError) Unwrap() error { return e.Err }

// Of returns the conditions of an error, which may be nil. An error without a kind blocks.
func Of(generation string, err error) (all Set) {
	if err == nil {
		return nil
	}

	if several, ok := errors.AsType[Errors](err); ok {
		for _, one := range several {
			all = all.With(Of(generation, one)...)
		}
		return all
	}

	c := Condition{Kind: Fails, Effect: Blocks, Generation: generation, Text: Describe(err)}
	if marked, ok := errors.AsType[*Error](err); ok {
		c.Kind = marked.Kind
		c.Subject = marked.Subject
		c.Effect = marked.Effect
		c.Tenants = marked.Tenants
		c.Loss = marked.Loss
	}
	if timeout, ok := errors.AsType[*TimeoutError](err); ok {
		c.Since = timeout.Since
	}
	return Set{c}
}

// Warnings returns a condition for each fault, whose What is in kafkasync's words.
func Warnings(kind Kind, generation string, faults ...kafkasync.Fault) (all Set) {
	for i := range faults {
		text := Describe(&faults[i])
		text.Opaque = false
		all = append(all, Condition{Kind: kind, Effect: Warns, Generation: generation, Text: text})
	}
	return all
}

// Describe returns the text of an error.
func Describe(err error) Text {
	if failed, ok := errors.AsType[*DocumentError](err); ok {
		t := Describe(fmt.Errorf("writing a document: %w", failed.Err))
		t.RowData = human.Join("; ", t.RowData, fmt.Sprintf("the document is %q", failed.ID))
		return t
	}

	flat := kafkasync.Flatten(err)
	t := TextOf(&flat)

	if doing, f := kafkasync.FaultOf(err); t.Step && doing != "" && f.Operation != "" {
		t.Operation = strings.TrimSuffix(doing, ": ")
		t.What = f.Operation
	}
	if isFromNetwork(t.RowData, err) {
		t.Detail, t.RowData = t.RowData, ""
	}

	for _, part := range []*string{&t.Operation, &t.What, &t.Detail, &t.RowData} {
		*part = human.Abbreviate(*part, maxTextRunes)
	}
	return t
}

// isFromNetwork reports whether a part of an error is only the failure of a connection, which
// cannot quote a row.
func isFromNetwork(part string, err error) bool {
	if network, ok := errors.AsType[*net.OpError](err); ok && part == network.Error() {
		return true
	}
	if timeout, ok := errors.AsType[*TimeoutError](err); ok && part == timeout.Error() {
		return true
	}

	plain := []error{io.EOF, io.ErrUnexpectedEOF, context.DeadlineExceeded, os.ErrDeadlineExceeded}
	return slices.ContainsFunc(plain, func(known error) bool { return part == known.Error() })
}
