package api

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
)

// maxListedSchemas is how many tables of one name, such as those of tenants, a summary still lists
// one by one.
const maxListedSchemas = 20

// Summarized returns the status with one entry for each group of tables that differ only in their
// schema. The entry has a pattern such as tenant_*.products in place of a name, and a count.
//
// Whatever needs an operator keeps its own entry, because its fix names one table. A summary
// therefore has the same problems as the full status. Summarizing it again changes nothing.
func (s Status) Summarized() Status {
	s.Pipelines = slicesx.Map(s.Pipelines, summarizePipeline)
	s.Gaps = summarizeGaps(s.Gaps)
	s.Notices = summarizeNotices(s.Notices)
	s.Backfills = summarizeBackfills(s.Backfills)
	s.Repairs = summarizeRepairs(s.Repairs)
	return s
}

// TableLabel formats a table's name, or a pattern with the number of tables that it stands for.
func TableLabel(table string, count int) string {
	if count == 0 {
		return table
	}
	return table + " (" + human.Pluralize(count, "table") + ")"
}

// TableLabels returns the TableLabel of each entry of p.Tables.
func (p Pipeline) TableLabels() []string {
	return slicesx.Map(p.Tables, func(table string) string { return TableLabel(table, p.TableCounts[table]) })
}

// CountTables returns the number of captured tables.
func (p Pipeline) CountTables() int {
	count := len(p.Tables)
	for _, n := range p.TableCounts {
		count += n - 1
	}
	return count
}

// FoldTenants replaces each large group of entries with the result of merge, at the place of the
// group's first entry. The entries of a group are of one kind, and their tables have the same name
// in different schemas. describe returns "" as the table of an entry that must stay as it is.
func FoldTenants[T any, K comparable](all []T, describe func(*T) (table string, kind K), merge func(pattern string, group []*T) T) []T {
	type key struct {
		name string
		kind K
	}
	type group struct {
		entries []*T
		tables  []string
		has     map[string]bool
	}

	// Most names are rare, and need no group.
	names := make([]string, len(all))
	namesakes := make(map[string]int, len(all))
	for i := range all {
		table, _ := describe(&all[i])
		_, names[i] = source.SplitName(table)
		namesakes[names[i]]++
	}

	groups := map[key]*group{}
	groupOf := make([]*group, len(all))
	for i, name := range names {
		if name == "" || namesakes[name] <= maxListedSchemas {
			continue
		}
		table, kind := describe(&all[i])

		g := groups[key{name, kind}]
		if g == nil {
			g = &group{has: map[string]bool{}}
			groups[key{name, kind}] = g
		}
		if !g.has[table] {
			g.has[table] = true
			g.entries = append(g.entries, &all[i])
			g.tables = append(g.tables, table)
			groupOf[i] = g
		}
	}

	folded := slices.Grow([]T(nil), len(all))
	for i, g := range groupOf {
		switch {
		case g == nil || len(g.entries) <= maxListedSchemas:
			folded = append(folded, all[i])
		case g.entries[0] == &all[i]:
			folded = append(folded, merge(CommonPattern(g.tables), g.entries))
		}
	}
	return folded
}

// CommonPattern returns what the names have in common at their start and their end, with * for the
// rest. If all names are equal, it returns that name.
func CommonPattern(names []string) string {
	prefix := names[0]
	equal := true
	for _, name := range names {
		equal = equal && name == names[0]
		for !strings.HasPrefix(name, prefix) {
			_, size := utf8.DecodeLastRuneInString(prefix)
			prefix = prefix[:len(prefix)-size]
		}
	}
	if equal {
		return prefix
	}

	suffix := names[0][len(prefix):]
	for _, name := range names {
		for !strings.HasSuffix(name[len(prefix):], suffix) {
			_, size := utf8.DecodeRuneInString(suffix)
			suffix = suffix[size:]
		}
	}
	return prefix + "*" + suffix
}

func summarizePipeline(p Pipeline) Pipeline {
	if p.TableCounts != nil {
		return p
	}

	full := p
	p.Topics = maps.Clone(p.Topics)
	p.TouchesOnly = maps.Clone(p.TouchesOnly)
	p.ChangesPerSecond = maps.Clone(p.ChangesPerSecond)
	p.TableCounts = map[string]int{}

	describe := func(table *string) (string, struct{}) { return *table, struct{}{} }
	p.Tables = FoldTenants(full.Tables, describe, func(pattern string, tables []*string) string {
		p.mergeTables(pattern, tables, &full)
		return pattern
	})
	return p
}

// mergeTables replaces the tables' entries in p's maps with one entry for their pattern.
func (p *Pipeline) mergeTables(pattern string, tables []*string, full *Pipeline) {
	p.TableCounts[pattern] = len(tables)

	var topics []string
	for _, table := range tables {
		delete(p.Topics, *table)
		delete(p.TouchesOnly, *table)
		delete(p.ChangesPerSecond, *table)

		if topic, ok := full.Topics[*table]; ok {
			topics = append(topics, topic)
		}
		if touched, ok := full.TouchesOnly[*table]; ok {
			p.TouchesOnly[pattern] = touched
		}
		if rate, ok := full.ChangesPerSecond[*table]; ok {
			p.ChangesPerSecond[pattern] += rate
		}
	}

	if len(topics) > 0 {
		p.Topics[pattern] = CommonPattern(topics)
	}
}

func summarizeGaps(gaps []Gap) []Gap {
	describe := func(g *Gap) (string, Gap) {
		if g.Count > 0 || g.Fault != nil || g.ShouldListAsProblem() {
			return "", Gap{}
		}

		kind := Gap{Pipeline: g.Pipeline, From: g.From, To: g.To, Kind: g.Kind, Cause: g.Cause, Closing: g.Closing}
		if g.Turn != nil { // the tables of a group must wait for the same thing
			kind.Fix = g.Turn.Remedy("").String()
		}
		return g.Table, kind
	}

	return FoldTenants(gaps, describe, func(pattern string, group []*Gap) Gap {
		sum := *group[0]
		sum.Table = pattern
		sum.Count = len(group)
		if sum.Turn != nil {
			sum.Turn = slices.MinFunc(group, func(a, b *Gap) int { return a.Turn.Since.Compare(b.Turn.Since) }).Turn
			sum.Fix, sum.Steps = sum.Turn.Remedy(StartBackfill{Pipeline: sum.Pipeline, Table: pattern}.CommandLine()).Fields()
		}
		return sum
	})
}

func summarizeBackfills(backfills []Backfill) []Backfill {
	// A newer backfill of a table ends the report of its failed one, so it must keep its name.
	troubled := map[string]bool{}
	for i := range backfills {
		if b := &backfills[i]; b.Error != "" {
			troubled[b.Table] = true
		}
	}

	describe := func(b *Backfill) (string, [5]string) {
		if b.Count > 0 || troubled[b.Table] || b.State == "paused" {
			return "", [5]string{}
		}
		return b.Table, [5]string{b.Pipeline, b.Where, b.For, b.TriggerText(), b.State}
	}

	return FoldTenants(backfills, describe, func(pattern string, group []*Backfill) Backfill {
		sum := *group[0]
		sum.Table = pattern
		sum.Count = len(group)
		sum.Total = -1
		sum.Recent = nil
		sum.RowsPerSecond = 0

		for _, b := range group[1:] {
			sum.Rows += b.Rows
			sum.Began = cmp.Or(sum.Began, b.Began)
		}
		return sum
	})
}

func summarizeRepairs(repairs []Repair) []Repair {
	describe := func(r *Repair) (string, [5]string) {
		if r.Count > 0 {
			return "", [5]string{}
		}
		return r.Table, [5]string{r.Pipeline, r.From, r.To, r.Cause, r.State}
	}

	return FoldTenants(repairs, describe, func(pattern string, group []*Repair) Repair {
		sum := *group[0]
		sum.Table = pattern
		sum.Count = len(group)

		for _, r := range group[1:] {
			sum.Rows += r.Rows
			sum.Began = timex.Earlier(sum.Began, r.Began)
			sum.Ended = timex.Later(sum.Ended, r.Ended)
		}
		return sum
	})
}

// DistinctTables lists each table once, although a table may have several gaps.
func DistinctTables(gaps []*Gap) (tables []string) {
	listed := map[string]bool{}
	for _, g := range gaps {
		if !listed[g.Table] {
			listed[g.Table] = true
			tables = append(tables, TableLabel(g.Table, g.Count))
		}
	}
	return tables
}
