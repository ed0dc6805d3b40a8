package consumer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/glob"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/rowid"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Report is the result of Verify.
type Report[K comparable] struct {
	Pipeline, Table, Consumer string

	Stored int64 // how many stored rows were compared

	Missing   Rows[K] // Load returns them, but they are not stored
	Extra     Rows[K] // they are stored, but Load does not return them
	Different Rows[K]
	// Unloadable holds the rows on which Load fails, and LoadError one of the errors.
	Unloadable Rows[K]
	LoadError  error
	// Busy holds the rows that could not be compared, because they kept changing. So does a row for
	// which Load returns the current time.
	Busy Rows[K]
}

// Rows counts the rows of one kind in a Report.
type Rows[K comparable] struct {
	Count int64
	IDs   []K // at most 100 of them, in no order
}

const maxReportedIDs = 100

func (r *Rows[K]) add(id K) {
	r.Count++
	if len(r.IDs) < maxReportedIDs {
		r.IDs = append(r.IDs, id)
	}
}

// Wrong returns how many rows are missing, extra, different or unloadable.
func (r Report[K]) Wrong() int64 {
	return r.Missing.Count + r.Extra.Count + r.Different.Count + r.Unloadable.Count
}

// RepairCommand returns the command that makes the consumer handle the wrong rows again, or "" if
// there are none. For more than 100 rows, it resends the whole table.
func (r Report[K]) RepairCommand() string {
	if r.Wrong() == 0 {
		return ""
	}

	command := quote.Kafkasync("backfill start", r.Pipeline).WithFlag("--table", glob.Escape(r.Table))
	keys := sortedKeys(slices.Concat(r.Missing.IDs, r.Extra.IDs, r.Different.IDs, r.Unloadable.IDs))
	if r.Wrong() <= maxReportedIDs && !slices.Contains(keys, "") {
		for _, key := range keys {
			command = command.WithFlag("--id", key)
		}
	}
	return command.WithFlag("--for", r.Consumer).WithFlagIf(true, "--watch").String()
}

// sortedKeys returns the message keys of ids, with "" for an id that cannot be written.
func sortedKeys[K comparable](ids []K) []string {
	return slicesx.SortedSet(slicesx.Map(ids, func(id K) string {
		key, _ := rowid.Key(id)
		return key
	}))
}

// String describes the result in a few lines, with the command that repairs it.
func (r Report[K]) String() string {
	lines := []string{fmt.Sprintf("%s: %s compared, %s wrong", r.Table, human.WithCommas(r.Stored), human.WithCommas(r.Wrong()))}
	for _, kind := range []struct {
		name string
		rows Rows[K]
	}{
		{"missing", r.Missing},
		{"extra", r.Extra},
		{"different", r.Different},
		{"unloadable", r.Unloadable},
		{"too busy to compare", r.Busy},
	} {
		if kind.rows.Count > 0 {
			lines = append(lines, kind.name+": "+kind.rows.describe())
		}
	}

	if r.LoadError != nil {
		lines = append(lines, "Load fails with: "+r.LoadError.Error())
	}
	if r.Wrong() > 0 {
		lines = append(lines, "to repair, once the cause is fixed: "+r.RepairCommand())
	}
	return strings.Join(lines, "\n")
}

func (r *Rows[K]) describe() string {
	const maxShown = 10
	keys := sortedKeys(r.IDs)
	keys = keys[:min(len(keys), maxShown)]

	text := strings.Join(slicesx.Map(keys, quote.Shell), ", ")
	if others := r.Count - int64(len(keys)); others > 0 {
		text += " and " + human.WithCommas(others) + " more"
	}
	return text
}
