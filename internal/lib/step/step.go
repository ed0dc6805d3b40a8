// Package step builds a fix from typed steps, so that its readers know which parts are code:
//
//	"start the node: " + step.Command("kafkasync run") + "; or remove it"
package step

import "github.com/kafkasync/kafkasync"

// List is the steps of a fix.
type List = kafkasync.Steps

// Prose returns a step that is only read. A constant needs no conversion.
func Prose(text string) List { return of(kafkasync.StepProse, text) }

// Command returns a command line.
func Command(line string) List { return of(kafkasync.StepCommand, line) }

// SQL returns statements.
func SQL(statements string) List { return of(kafkasync.StepSQL, statements) }

// Config returns lines of the config file, with their indentation.
func Config(lines string) List { return of(kafkasync.StepConfig, lines) }

// Instead returns the words that lead from skipping a table to publishing it.
func Instead(text string) List { return of(kafkasync.StepInstead, text) }

func of(kind kafkasync.StepKind, text string) List {
	return kafkasync.NewSteps(kafkasync.Step{Kind: kind, Text: text})
}

// From lets a function accept both a List and plain prose.
func From[T string | List](fix T) List {
	if steps, typed := any(fix).(List); typed {
		return steps
	}
	return Prose(string(fix))
}

// Join joins the lists that are not empty.
func Join(separator List, all ...List) (joined List) {
	for _, l := range all {
		if joined != "" && l != "" {
			joined += separator
		}
		joined += l
	}
	return joined
}
