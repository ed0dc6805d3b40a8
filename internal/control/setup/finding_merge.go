package setup

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/faults"
)

// The limits of a merged finding. The statements that fix errors are listed in full.
const (
	maxMergedTables = 8
	maxMergedFixes  = 3
)

// quotedName matches the name of a column or a constraint in a finding.
var quotedName = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// tableSet holds the names of a database's tables.
type tableSet map[string]bool

// splitFinding returns the first table that a finding's text names, and the text without the names
// of tables, columns and constraints. A table's name may have spaces.
func (all tableSet) splitFinding(what string) (table, cause string) {
	var rest []string
	for words := strings.Split(what, " "); len(words) > 0; {
		name, n := all.nameAtStart(words)
		if n == 0 {
			rest = append(rest, words[0])
		}

		table = cmp.Or(table, name)
		words = words[max(n, 1):]
	}
	return table, quotedName.ReplaceAllString(strings.Join(rest, " "), "")
}

// nameAtStart returns the longest name with which the words begin, and its number of words.
func (all tableSet) nameAtStart(words []string) (name string, n int) {
	const maxWords = 8

	for n := min(len(words), maxWords); n > 0; n-- {
		text := strings.Join(words[:n], " ")
		for _, name := range []string{text, strings.TrimRight(text, ",:;)")} {
			if all[name] {
				return name, n
			}
		}
	}
	return "", 0
}

// MergeByCause returns the findings with one for all tables or topics that have the same problem.
// It takes the place of the first of them. If abridged, it lists only the first names and fixes.
func MergeByCause(findings []Finding, abridged bool) []Finding {
	type kind struct {
		pipeline, id, cause, why string
		severity                 kafkasync.Severity
	}

	var groups [][]Finding
	at := map[kind]int{}
	for _, f := range findings {
		k := kind{f.Pipeline, f.ID, f.cause, f.Why, f.Severity}
		hasPassed := f.Severity == kafkasync.SeverityOK && f.Why == ""

		if i, known := at[k]; known && f.subject != "" && !hasPassed {
			groups[i] = append(groups[i], f)
			continue
		}

		at[k] = len(groups)
		groups = append(groups, []Finding{f})
	}

	merged := slicesx.Map(groups, func(group []Finding) Finding { return mergeSubjects(group, abridged) })
	for _, pipeline := range slicesx.Distinct(slicesx.Map(merged, func(f Finding) string { return f.Pipeline })) {
		mergeFixes(merged, groups, pipeline, abridged)
	}
	return merged
}

// mergeSubjects returns the first finding of a group, with a line that lists the other subjects.
func mergeSubjects(group []Finding, abridged bool) Finding {
	one := group[0]
	others := slicesx.Without(slicesx.SortedSet(subjectsOf(group)), one.subject)
	if len(others) == 0 {
		return one
	}

	listed := len(others)
	if abridged {
		listed = maxMergedTables
	}
	one.What += "\nlikewise: " + human.AbridgedList(others, listed)
	return one
}

// mergeFixes gives each of a pipeline's merged findings the fixes of its whole group.
func mergeFixes(merged []Finding, groups [][]Finding, pipeline string, abridged bool) {
	causes := make([]faults.Cause, len(groups))
	for i, group := range groups {
		if merged[i].Pipeline != pipeline {
			continue
		}

		causes[i] = faults.Cause{Tables: subjectsOf(group), Fixes: slicesx.Map(group, func(f Finding) string { return f.Fix })}
		switch {
		case !abridged:
			causes[i].MaxFixes = math.MaxInt
		case isError(merged[i].Finding) && slices.ContainsFunc(group, func(f Finding) bool { return f.SQL != "" }):
			causes[i].MaxFixes = faults.MaxPasted
		default:
			causes[i].MaxFixes = maxMergedFixes
		}
	}

	for i, fix := range faults.MergeFixes(causes, "which 'kafkasync check --all' lists") {
		if merged[i].Pipeline == pipeline {
			merged[i].Fix = fix
		}
	}
}

func subjectsOf(group []Finding) []string {
	return slicesx.Map(group, func(f Finding) string { return f.subject })
}
