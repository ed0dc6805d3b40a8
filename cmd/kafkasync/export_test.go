package main

import (
	"context"
	"io"

	"github.com/kafkasync/kafkasync/internal/setup"
)

// The functions and values that the tests of this program use.
var (
	Run              = run
	NewRoot          = newRoot
	Complain         = complain
	ReportFindings   = reportFindings
	ErrReported      = errReported
	Unreadable       = unreadable
	WriteStatus      = writeStatus
	WriteResult      = writeResult
	Fold             = fold
	WriteMessage     = writeMessage
	WriteMessageJSON = writeMessageJSON
	ReadBuild        = readBuild
	FirstFile        = firstFile
	UseInstalled     = useInstalled
)

type Finding = setup.Finding

// Ask asks a question without a usual answer.
func Ask(ctx context.Context, in io.Reader, out io.Writer) (string, error) {
	q := newQuestions(in, out)
	return q.Text(ctx, "?", "")
}
