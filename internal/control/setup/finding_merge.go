package setup

import (
	"math"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
)

// The limits of a merged finding. The statements that fix errors are listed in full.
const (
	maxMergedTables = 8
	maxMergedFixes  = 3
)

// MergeByCause returns the findings with one for all tables or topics that have the same problem.
// It takes the place of the first of them. If abridged, it lists only the first names and fixes.
func MergeByCause(findings []Finding, abridged bool) []Finding {
	type problem struct {
		pipeline, id, why string
		kind              kafkasync.FaultKind
		severity          kafkasync.Severity
	}

	var groups [][]Finding
	at := map[problem]int{}
	for _, f := range findings {
		// Without a consequence or a kind, the check has passed, or its error is unknown.
		if f.Subject != "" && (f.Why != "" || f.Kind != "") {
			same := problem{f.Pipeline, f.ID, f.Why, f.Kind, f.Severity}
			if i, known := at[same]; known {
				groups[i] = append(groups[i], f)
				continue
			}
			at[same] = len(groups)
		}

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
	others := slicesx.Without(slicesx.SortedSet(subjectsOf(group)), one.Subject)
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

		causes[i] = faults.Cause{Tables: subjectsOf(group), Fixes: slicesx.Map(group, fixOf)}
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
			merged[i].Fix, merged[i].Steps = fix.Fields()
		}
	}
}

func fixOf(f Finding) step.List { return f.FixSteps() }

func subjectsOf(group []Finding) []string {
	return slicesx.Map(group, func(f Finding) string { return f.Subject })
}
