package record

import (
	"slices"
	"strings"
)

// TargetTable returns the Postgres table that a definition writes, if its target is one.
func (d *Definition) TargetTable() (table string, ok bool) {
	return strings.CutPrefix(d.Place, "table ")
}

// indexName returns the name of a generation's index, if the target has an index for each. Place is
// "index ALIAS", or "index ALIAS (ALIAS_*)" with the other separator.
func (d *Definition) indexName(generation string) (name string, ok bool) {
	alias, ok := strings.CutPrefix(d.Place, "index ")
	if alias, _, separated := strings.Cut(alias, " ("); separated {
		return alias + "_" + generation, ok
	}
	return alias + "-" + generation, ok
}

// Places describes every place in the target that may hold documents of the store. The index of an
// unfinished or a replaced generation has no alias, so only its name leads to it.
func (r *Record) Places() (all []string) {
	add := func(d *Definition, generation, role string) {
		place := d.Place
		if index, ok := d.indexName(generation); ok {
			place = role + " index " + index
		}

		if !slices.Contains(all, place) {
			all = append(all, place)
		}
	}

	if gen := r.Served; gen != nil {
		all = append(all, gen.Definition.Place)
		add(&gen.Definition, gen.Name, "its live")
	}
	if gen := r.Next; gen != nil {
		add(&gen.Definition, gen.Name, "the unfinished")
	}
	for _, name := range r.Retired { // a process deletes these in the newest definition's place
		add(&r.NewestGeneration().Definition, name, "the old")
	}
	return all
}
