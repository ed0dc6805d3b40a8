package kafkasync

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// Class says how the supervisor reacts to a failure.
type Class int

// The classes of a failure. The zero Class is Retry: after an unclassified error
// the pipeline starts again from the checkpoint, with backoff, and skips nothing.
const (
	Retry Class = iota // transient: a lost connection, a restarting server
	// Wait is for a failure that clears after an external change, such as a new password, a grant
	// or a freed replication slot.
	Wait
	Stop // continuing could lose data or would need a guess; an operator must decide
)

// String returns the class in lower case.
func (c Class) String() string {
	switch c {
	case Wait:
		return "wait"
	case Stop:
		return "stop"
	default:
		return "retry"
	}
}

// FaultKind names a kind of failure. Programs act on the kind, because any text may be reworded.
// Later releases add kinds.
type FaultKind string

// KindUnreachable is the kind that Flatten gives to an Unreachable fault without a kind of its own.
const KindUnreachable FaultKind = "unreachable"

// Fault is a failure as it is shown to an operator: what happened, what is at risk,
// and how to fix it. It never holds a secret. Ids, values and the words of a server belong in Err,
// because events keep the other texts.
type Fault struct { //nolint:errname // a term of the domain: it is data for an operator first, an error second
	Class Class     `json:"-"`
	Kind  FaultKind `json:"kind,omitempty"` // "" if no program needs to tell it from others

	What string `json:"what"` // "the replication slot kafkasync_shop does not exist"

	// Subject, Operation, Cause and RowData are the parts of What, in that order and joined by
	// ": ". Each is "" if What has no such separate part.
	Subject   string `json:"subject,omitempty"`   // who has the fault, such as "node b"
	Operation string `json:"operation,omitempty"` // what was being done, such as "opening the log"
	Cause     string `json:"cause,omitempty"`     // why that has failed
	RowData   string `json:"-"`                   // the text of Err, once Flatten has added it to What
	// Verbatim is set if Cause is a library's or a server's error, which may not be a sentence.
	Verbatim bool `json:"verbatim,omitempty"`

	Risk string `json:"risk"` // which data may be lost; "" if none
	// Fix is a command, or what to change in the config file; "" if nothing needs to be done.
	Fix string `json:"fix"`
	// Steps tells the code in Fix from its prose. WithFix sets both, and FixSteps reads them. Its
	// contents may change between releases.
	Steps Steps `json:"steps,omitempty"`

	Err error `json:"-"` // the error of the server or the library; may be nil

	// Unreachable is set if the server did not respond at all. Another node may then succeed where
	// this node fails.
	Unreachable bool `json:"-"`
	// SQL holds the statements in Fix (the suggested remedy) that are safe to run without an
	// operator's decision: see Finding.SQL.
	SQL string `json:"-"`
}

// WithKind sets the kind, and returns f.
func (f *Fault) WithKind(kind FaultKind) *Fault {
	f.Kind = kind
	return f
}

// WithFix sets Fix to the text of the steps, and returns f.
func (f *Fault) WithFix(steps Steps) *Fault {
	f.Fix, f.Steps = steps.Fields()
	return f
}

// FixSteps returns the steps of Fix.
func (f *Fault) FixSteps() Steps { return f.Steps.For(f.Fix) }

// Summary returns what happened, with the error of the server or the library.
func (f *Fault) Summary() string {
	if f.Err == nil {
		return f.What
	}
	return f.What + ": " + f.Err.Error()
}

// Error returns what happened, the risk and the fix in one line.
func (f *Fault) Error() string {
	text := f.Summary()
	if f.Risk != "" {
		text += "; at risk: " + f.Risk
	}
	if f.Fix != "" {
		text += "; to fix: " + f.Fix
	}
	return text
}

// Unwrap returns the cause.
func (f *Fault) Unwrap() error { return f.Err }

// FaultOf splits err into the prefix that its wrappers added, such as "opening: ", and a copy of
// the wrapped Fault. If err's text does not end with a Fault's text, as with joined errors, FaultOf
// returns a new Fault whose What field holds the whole text.
func FaultOf(err error) (doing string, f Fault) {
	if found, ok := errors.AsType[*Fault](err); ok {
		if doing, ends := strings.CutSuffix(err.Error(), found.Error()); ends {
			return doing, *found
		}
	}
	return "", Fault{Class: ClassOf(err), What: err.Error(), Unreachable: Unreachable(err)}
}

// Flatten returns err as a Fault that can be sent or stored as JSON: What has the whole text, and
// the other fields have its parts.
func Flatten(err error) Fault {
	doing, f := FaultOf(err)
	f.Verbatim = f.Verbatim || f.Err != nil && f.Cause == f.Err.Error()

	switch inner := errors.Unwrap(err); {
	case inner != nil && !errors.As(err, new(*Fault)):
		if operation, wraps := strings.CutSuffix(f.What, ": "+inner.Error()); wraps {
			f.Operation, f.Cause = operation, inner.Error()
		}
	case f.Verbatim, f.RowData != "": // the parts set a server's words apart, so they must stay
	case f.What != f.lead(): // What has no parts, or has been reworded since
		f.Subject, f.Operation, f.Cause = "", "", f.What
	}

	flat := Fault{
		Kind:      f.Kind,
		What:      doing + f.Summary(),
		Subject:   f.Subject,
		Operation: strings.TrimSuffix(doing+f.Operation, ": "),
		Cause:     f.Cause,
		RowData:   f.RowData,
		Verbatim:  f.Verbatim,
		Risk:      f.Risk,
	}
	flat.WithFix(f.FixSteps())

	if f.Err != nil && !f.Verbatim {
		flat.RowData = joinParts(f.RowData, f.Err.Error())
	}
	if flat.Cause == flat.What {
		flat.Cause = ""
	}
	if f.Unreachable {
		flat.Kind = cmp.Or(f.Kind, KindUnreachable)
	}
	return flat
}

// UnmarshalJSON restores RowData, which the JSON has only as the end of What. If What does not
// begin with its other parts, all of it counts as row data.
func (f *Fault) UnmarshalJSON(text []byte) error {
	type fields Fault // without this method
	if err := json.Unmarshal(text, (*fields)(f)); err != nil {
		return err
	}

	if f.Cause != "" && f.What != f.lead() {
		f.RowData = strings.TrimPrefix(f.What, f.lead()+": ")
	}
	return nil
}

// lead returns the parts of What that precede RowData.
func (f *Fault) lead() string { return joinParts(f.Subject, f.Operation, f.Cause) }

func joinParts(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
}

// ClassOf returns the class of the first Fault in err's chain; Retry if there is none.
func ClassOf(err error) Class {
	if f, ok := errors.AsType[*Fault](err); ok {
		return f.Class
	}
	return Retry
}

// Unreachable reports whether the first Fault in err's chain has its Unreachable field set.
func Unreachable(err error) bool {
	var f *Fault
	return errors.As(err, &f) && f.Unreachable
}
