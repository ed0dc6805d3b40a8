package kafkasync

import (
	"encoding/json"
	"slices"
	"strings"
)

// StepKind says what an operator does with a Step.
type StepKind string

// The kinds of steps. Later releases may add kinds.
const (
	StepProse   StepKind = "prose"
	StepCommand StepKind = "command" // for a shell, with its comment
	StepSQL     StepKind = "sql"     // statements, with their comments
	StepConfig  StepKind = "config"  // lines of the config file
	// StepInstead is the prose between the steps that skip a table and those that publish it.
	StepInstead StepKind = "instead"
)

// Step is a part of a fix's text.
type Step struct {
	Kind StepKind `json:"kind"`
	Text string   `json:"text"`
}

// Steps is a fix whose parts have kinds. It is a string type, so that + joins steps, a constant is
// prose, and a Fault stays comparable. It begins as prose, and changes its kind wherever it has the
// name of a kind between two marks.
type Steps string

// stepMark is in no step's text. No shell, database or config file would accept it either.
const stepMark = "\x00"

// NewSteps is the inverse of Steps.All.
func NewSteps(all ...Step) Steps {
	var parts []string
	for _, s := range all {
		text := strings.ReplaceAll(s.Text, stepMark, "\uFFFD")
		if s.Kind != StepProse && text != "" {
			text = strings.Join([]string{"", string(s.Kind), text, string(StepProse), ""}, stepMark)
		}
		parts = append(parts, text)
	}
	return Steps(strings.Join(parts, ""))
}

// All returns the steps. None is empty, and neighbors differ in kind.
func (s Steps) All() (all []Step) {
	for pair := range slices.Chunk(strings.Split(string(StepProse)+stepMark+string(s), stepMark), 2) {
		kind, last := StepKind(pair[0]), len(all)-1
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

// MarshalJSON writes a list of Step, so that the marks never leave the process.
func (s Steps) MarshalJSON() ([]byte, error) { return json.Marshal(s.All()) }

// UnmarshalJSON is the inverse of MarshalJSON.
func (s *Steps) UnmarshalJSON(text []byte) error {
	var all []Step
	err := json.Unmarshal(text, &all)
	*s = NewSteps(all...)
	return err
}

// String returns the fix as plain text.
func (s Steps) String() string {
	var text strings.Builder
	for _, one := range s.All() {
		text.WriteString(one.Text)
	}
	return text.String()
}

// Map applies a function to the text of each step.
func (s Steps) Map(change func(string) string) Steps {
	all := s.All()
	for i := range all {
		all[i].Text = change(all[i].Text)
	}
	return NewSteps(all...)
}

// Fields returns the values for a struct's fields Fix and Steps. Mere prose needs no Steps.
func (s Steps) Fields() (fix string, steps Steps) {
	if fix = s.String(); fix != string(s) {
		steps = s
	}
	return fix, steps
}

// For is the inverse of Fields, and the only way to read a field Steps. A fix that was changed
// without its steps is prose.
func (s Steps) For(fix string) Steps {
	if s.String() != fix {
		return NewSteps(Step{StepProse, fix})
	}
	return s
}
