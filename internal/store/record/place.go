package record

import "github.com/kafkasync/kafkasync/internal/lib/slicesx"

// Places describes every place in the target that may hold documents of the store. The index of an
// unfinished or a replaced generation has no alias, so only its name leads to it. locate is
// targets.Locate.
func (r *Record) Places(locate func(place, generation string) string) (all []string) {
	add := func(place, generation, role string) {
		if own := locate(place, generation); own != "" {
			place = role + own
		}
		all = slicesx.AppendNew(all, place)
	}

	if gen := r.Live; gen != nil {
		all = append(all, gen.Definition.Place)
		add(gen.Definition.Place, gen.Name, "its live ")
	}
	if gen := r.Next; gen != nil {
		add(gen.Definition.Place, gen.Name, "the unfinished ")
	}
	for _, name := range r.Retired { // a process deletes these in the newest definition's place
		add(r.NewestGeneration().Definition.Place, name, "the old ")
	}
	return all
}
