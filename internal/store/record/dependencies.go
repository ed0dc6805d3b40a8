package record

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// Started reports whether processes may have loaded documents for the fill.
func (f *Fill) Started() bool { return f.Stage != Planned && f.Stage != Created }

// Follow notes that the running pipeline follows f.Trace. regular is the new value of Passes.Regular. Documents that were loaded under
// other dependencies may have missed changes, so they get a pass.
func (f *Fill) Follow(regular string) {
	fingerprint := cmp.Or(f.Trace.Fingerprint, "none")
	switch {
	case !f.Started():
	case f.Followed == "":
		f.RequestPass("kafkasync has started to track the tables that the query reads", source.Commit{})
	case f.Followed != fingerprint:
		f.RequestPass("a view, function, type or column that the query uses has changed", source.Commit{})
	case f.Passes.Regular != "" && regular == "":
		f.RequestPass("all tables that the query reads are now captured", source.Commit{})
	}
	f.Followed, f.Passes.Regular = fingerprint, regular
}

// SameTrace reports whether two traces are equal but for the estimates of rows, which change with the server's statistics.
func SameTrace(a, b *source.Trace) bool {
	if a == nil || b == nil {
		return a == b
	}
	stable := func(t source.Trace) []byte {
		t.Tables = slices.Clone(t.Tables)
		for i := range t.Tables {
			t.Tables[i].Scanned = 0
		}
		text, _ := json.Marshal(t) // it holds only strings, numbers and lists
		return text
	}
	return bytes.Equal(stable(*a), stable(*b))
}
