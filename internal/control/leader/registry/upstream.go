package registry

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
)

// TableWriters returns the sorted names of the stores in use whose targets are tables.
func (r *Registry) TableWriters(all map[string]*record.Record) (names []string) {
	for name, known := range all {
		gen := known.NewestGeneration()
		if gen == nil {
			continue
		}

		_, isTable := targets.TableAt(gen.Definition.Place)
		if isTable && (len(r.Live(name)) > 0 || r.InConfig(name)) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

// UpstreamOf returns the writers whose targets a store's query reads. It compares table names and
// not URLs, because a store may reach the captured database through a pooler.
func (r *Registry) UpstreamOf(reader string, writers []string, all map[string]*record.Record) (names []string) {
	if all[reader] == nil || all[reader].Live == nil {
		return nil
	}

	own := all[reader].Live
	if m := r.Pipelines.Find(own.Definition.Pipeline); m != nil && m.Slotless { // MySQL holds no targets
		return nil
	}

	for _, name := range writers {
		gen := all[name].NewestGeneration()
		table, _ := targets.TableAt(gen.Definition.Place)

		// A store that also reads a table of that name copies the table to another database.
		copies := gen.Definition.Pipeline == own.Definition.Pipeline && readsTable(gen, table)
		if name != reader && !copies && readsTarget(own, table, gen.Definition.Embeds) {
			names = append(names, name)
		}
	}
	return names
}

// readsTarget reports whether a generation reads a target table, or one of its chunk tables.
func readsTarget(gen *record.Generation, table string, embeds []record.Embed) bool {
	schema, name, _ := source.ParseName(table)
	return readsTable(gen, table) || slices.ContainsFunc(embeds, func(e record.Embed) bool {
		return e.Chunk.Size > 0 && readsTable(gen, source.FullName(schema, name+"_"+e.To))
	})
}

func readsTable(gen *record.Generation, table string) bool {
	return gen.Definition.Table == table ||
		gen.Trace != nil && slices.ContainsFunc(gen.Trace.Tables, func(d source.Dependency) bool { return d.Table == table })
}
