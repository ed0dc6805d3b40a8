package format

import (
	"errors"
	"fmt"
)

// Unnumbered stands for the format of a program that sends no number.
const Unnumbered = 0

// MismatchError means that another program has another format than this one.
type MismatchError struct{ Ours, Theirs int }

// IsOlder reports whether err is a MismatchError in which the other program must be upgraded.
func IsOlder(err error) bool {
	mismatch, ok := errors.AsType[MismatchError](err)
	return ok && mismatch.Theirs < mismatch.Ours
}

// Error describes the other program's release, as in "an older release (format 12, not 13)".
func (e MismatchError) Error() string {
	switch {
	case e.Theirs == Unnumbered:
		return "an older release (v0.11.0 or earlier)"
	case IsOlder(e):
		return fmt.Sprintf("an older release (format %d, not %d)", e.Theirs, e.Ours)
	default:
		return fmt.Sprintf("a newer release (format %d, not %d)", e.Theirs, e.Ours)
	}
}
