package condition

import (
	"cmp"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

// Text describes some trouble. Only RowData may quote a row, such as its id or a value. Nobody
// knows what a server puts into an error, so all of a server's words count as row data.
type Text struct {
	// Reason is the kind of the fault that the text describes, if it has one.
	Reason kafkasync.FaultKind `json:"reason,omitempty"`

	Operation string `json:"operation,omitempty"` // what was being done, if What does not say so
	// What is the headline: one sentence in kafkasync's words.
	What    string `json:"what"`
	Detail  string `json:"detail,omitempty"`
	RowData string `json:"row_data,omitempty"`
	Risk    string `json:"risk"`
	Fix     string `json:"fix"`
	// Steps tells the code in Fix from its prose. SetFix sets both, and FixSteps reads them.
	Steps step.List `json:"steps,omitempty"`

	// Step is set if What is no sentence, but the step that has failed: "writing to Redis".
	Step bool `json:"step,omitempty"`
	// Opaque is set if the author of What is unknown, so that all of the text may be row data.
	Opaque bool `json:"opaque,omitempty"`
	// Redacted is set once row data was removed.
	Redacted bool `json:"redacted,omitempty"`
}

// TextOf converts a flattened fault. A fault without advice is an error that kafkasync has at most
// wrapped, so only its operation is in kafkasync's words.
func TextOf(f *kafkasync.Fault) Text {
	t := Text{Reason: f.Kind, Risk: f.Risk}.WithFix(f.FixSteps())
	isForeign := f.Verbatim || f.Risk == "" && f.Fix == ""

	if isForeign && f.Operation != "" && f.Cause != "" {
		t.Step = true
		t.Operation = f.Subject
		t.What = f.Operation
		t.RowData = human.Join(": ", f.Cause, f.RowData)
		return t
	}

	t.Opaque = isForeign
	t.Operation = human.Join(": ", f.Subject, f.Operation)
	t.What = cmp.Or(f.Cause, f.What)
	t.RowData = f.RowData
	return t
}

// Fault is the inverse of TextOf.
func (t *Text) Fault() *kafkasync.Fault {
	f := &kafkasync.Fault{
		What:      human.Join(": ", t.Operation, t.What, t.Detail, t.RowData),
		Operation: t.Operation,
		Risk:      t.Risk,
	}
	f.WithFix(t.FixSteps())

	switch {
	case t.Step:
		f.Operation = human.Join(": ", t.Operation, t.What)
		f.Cause = human.Join(": ", t.Detail, t.RowData)
		f.Verbatim = t.Risk != "" || t.Fix != ""
	case f.What != t.What:
		f.Cause = t.What
		f.RowData = human.Join(": ", t.Detail, t.RowData)
	}
	return f
}

// SetFix sets Fix to the text of the steps.
func (t *Text) SetFix(steps step.List) { t.Fix, t.Steps = steps.Fields() }

// WithFix returns the text with another fix.
func (t Text) WithFix(steps step.List) Text {
	t.SetFix(steps)
	return t
}

// FixSteps returns the steps of Fix.
func (t *Text) FixSteps() step.List { return t.Steps.For(t.Fix) }

// Headline returns the text in one sentence.
func (t *Text) Headline() string {
	switch {
	case !t.Step:
		return t.What
	case t.Detail == "":
		return t.What + " failed"
	}

	// The Detail of a step is a network error, which ends with the innermost error that it wraps.
	chain := strings.Split(t.Detail, ": ")
	return t.What + " failed (" + chain[len(chain)-1] + ")"
}

// Details returns what the headline leaves out, apart from the risk and the fix.
func (t *Text) Details() string {
	return human.Join(": ", t.Operation, human.Join("; ", t.Detail, t.RowData))
}

// Cause is equal for the texts of one failure, whichever operation it has hit.
func (t *Text) Cause() string {
	if t.Step {
		return cmp.Or(t.Detail, t.RowData, t.What)
	}
	return t.What
}

// WithoutRowData returns the text that an event may keep.
func (t *Text) WithoutRowData() Text {
	if t.Opaque {
		return Text{Reason: t.Reason, What: "an error whose text can quote row data", Risk: t.Risk, Redacted: true}.WithFix(t.FixSteps())
	}

	public := *t
	public.RowData = ""
	public.Redacted = t.Redacted || t.RowData != ""
	return public
}

// Because returns the text with another text as its cause, and with the fix for that cause.
func (t Text) Because(cause *Text) Text {
	t.Reason = cause.Reason
	t.SetFix(cmp.Or(cause.FixSteps(), t.FixSteps()))
	t.Detail = human.Join(": ", cause.Operation, cause.What, cause.Detail)
	t.RowData = cause.RowData

	if cause.Opaque {
		t.RowData = human.Join(": ", t.Detail, t.RowData)
		t.Detail = ""
	}
	return t
}
