// Package step builds a fix from typed steps, so that its readers know which parts are code.
//
// A List is a string type, so steps are joined with +, and a constant is prose:
//
//	"start the node: " + step.Command("kafkasync run") + "; or remove it"
//
// The structs that hold a List also stay comparable.
package step

import (
	"slices"
	"strings"
)

// Kind says what an operator does with a step.
type Kind string

// The kinds of steps.
const (
	KindProse   Kind = "prose"
	KindCommand Kind = "command" // for a shell, with its comment
	KindSQL     Kind = "sql"     // statements, with their comments
	KindConfig  Kind = "config"  // lines of the config file
	// KindInstead is the prose between the steps that skip a table and those that publish it.
	KindInstead Kind = "instead"
)

// Step is a part of a fix's text.
type Step struct {
	Kind Kind  
	Text string
}

// List is the steps of a fix. It begins as prose, and changes its kind wherever it has the name of
// a kind between two marks.
type List string

// mark is in no step's text. No shell, database or config file would accept it either.
const mark = "\x00"

// Prose returns a step that is only read.
func Prose(text string) List { return List(strings.ReplaceAll(text, mark, "\uFFFD")) }

// Command returns a command line.
func Command(line string) List { return Step{KindCommand, line}.list() }

// SQL returns statements.
func SQL(statements string) List { return Step{KindSQL, statements}.list() }

// Config returns lines of the config file, with their indentation.
func Config(lines string) List { return Step{KindConfig, lines}.list() }

// Instead returns a step of KindInstead.
func Instead(text string) List { return Step{KindInstead, text}.list() }

func (s Step) list() List {
	if s.Kind == KindProse || s.Text == "" {
		return Prose(s.Text)
	}
	return mark + Prose(string(s.Kind)) + mark + Prose(s.Text) + mark + List(KindProse) + mark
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

// Concat is the inverse of List.All.
func Concat(all []Step) List {
	var l strings.Builder
	for _, s := range all {
		l.WriteString(string(s.list()))
	}
	return List(l.String())
}

// All returns the steps. None is empty, and neighbors differ in kind.
func (l List) All() (all []Step) {
	for pair := range slices.Chunk(strings.Split(string(KindProse)+mark+string(l), mark), 2) {
		kind, last := Kind(pair[0]), len(all)-1
		switch {
		case len(pair) < 2 || pair[1] == "":
		case last >= 0 && all[last].Kind == kind:
			all[last].Text += pair[1]
		default:
			all = append(all, Step{kind, pair[1]})
		}
	}
	return all
}

// String returns the fix as plain text.
func (l List) String() string {
	var text strings.Builder
	for _, s := range l.All() {
		text.WriteString(s.Text)
	}
	return text.String()
}

// Map applies a function to the text of each step.
func (l List) Map(change func(string) string) List {
	all := l.All()
	for i := range all {
		all[i].Text = change(all[i].Text)
	}
	return Concat(all)
}

// Fields returns the values for a struct's fields Fix and Steps. Mere prose needs no Steps.
func (l List) Fields() (fix string, steps List) {
	if fix = l.String(); fix != string(l) {
		steps = l
	}
	return fix, steps
}

// Of is the inverse of List.Fields, and the only way to read a field Steps. A fix that was changed
// without its steps is prose.
func Of(fix string, steps List) List {
	if steps.String() != fix {
		return Prose(fix)
	}
	return steps
}

