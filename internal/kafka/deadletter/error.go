package deadletter

import (
	"errors"
	"strings"
)

// RowDataError is an error whose text can quote a row. A letter outlasts its row, so it gets only
// the summary.
type RowDataError struct {
	Summary string
	Err     error
}

func (e *RowDataError) Error() string { return e.Err.Error() }

func (e *RowDataError) Unwrap() error { return e.Err }

// maxErrorBytes limits HeaderError.
const maxErrorBytes = 2000

// ErrorText returns the value of HeaderError.
func ErrorText(err error) string {
	text := err.Error()
	if quoting, ok := errors.AsType[*RowDataError](err); ok {
		text = quoting.Summary + "; the consumer's log has the reason, which can quote the row"
	}

	text = strings.ToValidUTF8(text, "?")
	return strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
}
