package faults

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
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
		return Fix{Text: step.Prose(toPublish)}
	}
	return Fix{Text: skipRules([]string{table}) + step.Instead(orPublish) + step.Prose(toPublish)}
}

// WithoutSkipping returns a fix without the steps that skip its table, and whether it had them.
func WithoutSkipping(fix step.List) (toPublish step.List, skips bool) {
	all := fix.All()
	at := slices.IndexFunc(all, func(s kafkasync.Step) bool { return s.Kind == kafkasync.StepInstead })
	return kafkasync.NewSteps(all[at+1:]...), at >= 0
}

func skipRules(tables []string) step.List {
	var lines []string
	for _, table := range tables[:min(len(tables), MaxPasted)] {
		lines = append(lines, "  - {"+source.MatchOf(table)+", skip: true}")
	}

	if more := len(tables) - MaxPasted; more > 0 {
		lines = append(lines, fmt.Sprintf("  # and %s more; for the same table in many schemas, write * in place of the schema", human.WithCommas(more)))
	}
	return "to skip what cannot be published, put these rules first under the pipeline's tables, and restart:\n" +
		step.Config(strings.Join(lines, "\n"))
}

// Cause holds the fixes of the tables that have the same problem.
type Cause struct {
	Tables   []string
	Fixes    []step.List // in the order of Tables
	MaxFixes int
}

// MergeFixes returns one fix for each cause. The rules that skip tables form one block, in the fix
// of the first cause that has any. more ends a shortened fix, and says where the others are listed.
func MergeFixes(causes []Cause, more string) []step.List {
	merged := make([]step.List, len(causes))
	var skipped []string
	var skipping []int

	for i, c := range causes {
		fixes := make([]step.List, len(c.Fixes))
		for j, fix := range c.Fixes {
			toPublish, skips := WithoutSkipping(fix)
			fixes[j] = toPublish
			if skips {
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
func JoinFixes(fixes []step.List, limit int, more string) step.List {
	var different []step.List
	seen := map[string]bool{"": true}
	for _, fix := range fixes {
		if text := fix.String(); !seen[text] {
			seen[text] = true
			different = append(different, fix)
		}
	}
	if len(different) == 0 {
		return ""
	}

	listed := different[:min(len(different), limit)]
	_, shared := cutComment(listed[len(listed)-1])
	script := slices.Clone(listed)
	for i, fix := range listed[:len(listed)-1] {
		statements, comment := cutComment(fix)
		if comment != shared {
			script = listed
			break
		}
		script[i] = statements
	}

	joined := step.Join("\n", script...)
	if omitted := len(different) - len(listed); omitted > 0 {
		joined += "\n" + step.SQL(quote.SQLComment("and "+human.WithCommas(omitted)+" more, "+more))
	}
	return joined
}

// cutComment splits a fix, which is not empty, before the SQL comment that ends it.
func cutComment(fix step.List) (rest step.List, comment string) {
	all := fix.All()
	last := &all[len(all)-1]
	if at := strings.LastIndex(quote.Mask(last.Text), " -- "); at >= 0 {
		last.Text, comment = last.Text[:at], last.Text[at:]
	}
	return kafkasync.NewSteps(all...), comment
}
