package kafkasync

import (
	"cmp"
	"errors"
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

// Fault is a failure as it is shown to an operator: what happened, what is at risk,
// and how to fix it. It never holds a secret.
type Fault struct { //nolint:errname // a term of the domain: it is data for an operator first, an error second
	Class Class `json:"-"`

	What string `json:"what"` // "the replication slot kafkasync_shop does not exist"
	// Operation and Cause are parts of What: what was being done, such as "opening the log", and
	// why that has failed, without a library's error. Each is "" if What has no such separate part.
	Operation string `json:"operation,omitempty"`
	Cause     string `json:"cause,omitempty"`
	// Verbatim is set if Cause is a library's or a server's error, which may not be a sentence.
	Verbatim bool `json:"verbatim,omitempty"`

	Risk string `json:"risk"` // which data may be lost; "" if none
	// Fix is a command, or what to change in the config file; "" if nothing needs to be done.
	Fix string `json:"fix"`
	Err error  `json:"-"` // the error of the server or the library; may be nil

	// Unreachable is set if the server did not respond at all. Another node may then succeed where
	// this node fails.
	Unreachable bool `json:"-"`
	// SQL holds the statements in Fix (the suggested remedy) that are safe to run without an
	// operator's decision: see Finding.SQL.
	SQL string `json:"-"`
}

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

// Flatten returns err as a Fault that can be sent or stored as JSON: What has the whole text.
func Flatten(err error) Fault {
	doing, f := FaultOf(err)
	flat := Fault{What: doing + f.Summary(), Cause: cmp.Or(f.Cause, f.What), Risk: f.Risk, Fix: f.Fix}

	if inner := errors.Unwrap(err); inner != nil && !errors.As(err, new(*Fault)) {
		if prefix, wraps := strings.CutSuffix(flat.What, ": "+inner.Error()); wraps {
			doing = prefix
			flat.Cause = inner.Error()
		}
	}
	flat.Operation = strings.TrimSuffix(doing+f.Operation, ": ")

	if flat.Cause == flat.What || !strings.Contains(flat.What, flat.Cause) { // What may have been reworded
		flat.Cause = ""
	}

	flat.Verbatim = f.Verbatim || f.Err != nil && f.Cause == f.Err.Error()
	return flat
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
