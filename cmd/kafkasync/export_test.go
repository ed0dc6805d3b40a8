package main

import (
	"context"
	"io"

	"github.com/kafkasync/kafkasync/internal/control/setup"
)

// The functions and values that the tests of this program use.
var (
	Main             = main
	Run              = run
	NewRoot          = newRootCmd
	PrintError       = printError
	ReportFindings   = reportFindings
	ErrReported      = errReported
	ExplainReadError = explainReadError
	WriteStatus      = writeStatus
	WriteResult      = writeResult
	WrapText         = wrapText
	WriteMessage     = writeMessage
	WriteMessageJSON = writeMessageJSON
	ReadBuild        = readBuildInfo
	FirstFile        = firstExistingFile
	UseInstalled     = isNodeInSystemConfig
)

type Finding = setup.Finding

// Ask prompts for a value that has no default.
func Ask(ctx context.Context, in io.Reader, out io.Writer) (string, error) {
	q := newPrompter(in, out)
	return q.Text(ctx, "?", "")
}
