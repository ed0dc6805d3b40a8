package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Problem is one thing that is wrong in the file. No part of it holds a secret.
type Problem struct {
	File    string
	Line    int    // from 1
	Column  int    // from 1, in characters
	Excerpt string // the line before, the line, and a caret; without secrets and comments
	What    string // what is wrong
	Fix     string // how to correct it

	UnsetVariable bool // Fix says to set an environment variable
}

// String returns the problem as a block of lines for the user.
func (p Problem) String() string {
	text := fmt.Sprintf("%s:%d:%d: %s", p.File, p.Line, p.Column, p.What)
	if p.Excerpt != "" {
		text += "\n" + p.Excerpt
	}
	if p.Fix != "" {
		text += "\n  to fix: " + p.Fix
	}
	return text
}

// Problems holds all problems of the file, in the order of its lines.
type Problems []Problem //nolint:errname // its elements are no errors: they are printed, not returned

// Error returns one block for each problem, with an empty line between them.
func (ps Problems) Error() string {
	return strings.Join(slicesx.Map(ps, Problem.String), "\n\n")
}

const (
	// maxProblems is how many problems of a file are reported.
	maxProblems = 100
	// maxExcerpt is the length of the longest config line that an error message quotes.
	maxExcerpt = 2000
)

// reportProblem records a config error at a token, or at the start of the file if at is nil.
func (r *reader) reportProblem(at *token.Token, what, fix string) {
	r.addProblem(at, Problem{What: what, Fix: fix})
}

// addProblem records a problem with its place.
func (r *reader) addProblem(at *token.Token, p Problem) {
	if len(r.problems) >= maxProblems {
		return
	}

	p.File = r.file
	p.Line, p.Column = 1, 1
	if at != nil && at.Position != nil {
		p.Line = max(at.Position.Line, 1)
		p.Column = max(at.Position.Column, 1)
	}

	p.Excerpt = r.redacted.excerptAt(p.Line, p.Column)
	r.problems = slicesx.AppendNew(r.problems, p) // an alias is read once for each use
}

// reportAtValue records a config error at a field's value.
func (r *reader) reportAtValue(f field, what, fix string) {
	r.reportProblem(f.tokenToReportErrorAt(), what, fix)
}

// reportConflict adds a problem about values that contradict each other. It does nothing if
// LoadPart has omitted a value, because that value might resolve the conflict.
func (r *reader) reportConflict(at *token.Token, what, fix string) {
	if !r.omitted {
		r.reportProblem(at, what, fix)
	}
}

func (r *reader) sortedProblems() error {
	slices.SortStableFunc(r.problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return r.problems
}
