package faults

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// PrimaryKeyCaveat ends the advice for a table without a key.
const PrimaryKeyCaveat = "a primary key works too, but can break the later migrations of an application that is not yours"

// MaxPasted bounds the statements or rules in one fix. It exceeds the tables of most applications,
// so that one paste is enough.
const MaxPasted = 300

const orPublish = "\nor, to publish a table: "

// AdviseSkipping returns the fix for a table that cannot be published as it is. toPublish says what
// the table needs. If nobody has asked for the table by name, a rule that skips it comes first.
func AdviseSkipping(rules source.TableRules, table, toPublish string) Fix {
	if !rules.IsCapturedOnlyByWildcard(table) {
		return Fix{Text: toPublish}
	}
	return Fix{Text: skipRules([]string{table}) + orPublish + toPublish, ToPublish: toPublish}
}

func skipRules(tables []string) string {
	lines := []string{"to skip what cannot be published, put these rules first under the pipeline's tables, and restart:"}
	for _, table := range tables[:min(len(tables), MaxPasted)] {
		lines = append(lines, "  - {"+source.MatchOf(table)+", skip: true}")
	}

	if more := len(tables) - MaxPasted; more > 0 {
		lines = append(lines, fmt.Sprintf("  # and %s more; for the same table in many schemas, write * in place of the schema", human.WithCommas(more)))
	}
	return strings.Join(lines, "\n")
}

// Cause holds the fixes of the tables that have the same problem.
type Cause struct {
	Tables   []string
	Fixes    []Fix // in the order of Tables
	MaxFixes int
}

// MergeFixes returns one fix for each cause. The rules that skip tables form one block, in the fix
// of the first cause that has any. more ends a shortened fix, and says where the others are listed.
func MergeFixes(causes []Cause, more string) []string {
	merged := make([]string, len(causes))
	var skipped []string
	var skipping []int

	for i, c := range causes {
		fixes := make([]string, len(c.Fixes))
		for j, fix := range c.Fixes {
			fixes[j] = cmp.Or(fix.ToPublish, fix.Text)
			if fix.ToPublish != "" {
				skipped = append(skipped, c.Tables[j])
				skipping = slicesx.AppendNew(skipping, i)
			}
		}
		merged[i] = JoinFixes(fixes, c.MaxFixes, more)
	}

	rules := skipRules(slicesx.SortedSet(skipped))
	for _, i := range skipping {
		merged[i] = rules + orPublish + merged[i]
		rules = "use the skip rules above"
	}
	return merged
}

// JoinFixes joins up to limit different fixes, which are usually SQL statements, into a script with
// one on each line. If all end in the same SQL comment, only the last line keeps that comment. For
// more, see MergeFixes.
func JoinFixes(fixes []string, limit int, more string) string {
	const remark = " -- "

	var different []string
	seen := map[string]bool{"": true}
	for _, fix := range fixes {
		if !seen[fix] {
			seen[fix] = true
			different = append(different, fix)
		}
	}
	if len(different) == 0 {
		return ""
	}

	listed := different[:min(len(different), limit)]
	before := listed[:len(listed)-1]
	last := listed[len(before)]
	ending := remark
	if at := strings.LastIndex(quote.Mask(last), remark); at >= 0 {
		ending = last[at:]
	}
	if !slices.ContainsFunc(before, func(fix string) bool { return !strings.HasSuffix(fix, ending) }) {
		for i := range before {
			before[i] = strings.TrimSuffix(before[i], ending)
		}
	}

	text := strings.Join(listed, "\n")
	if omitted := len(different) - len(listed); omitted > 0 {
		text += "\n" + quote.SQLComment("and "+human.WithCommas(omitted)+" more, "+more)
	}
	return text
}
