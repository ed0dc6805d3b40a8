package health

import (
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func damageProblems(s *api.Store) []Problem {
	d := s.Damage
	if d == nil {
		return nil
	}

	p := Problem{
		What:   "Store " + s.Name + " is damaged: documents are missing from its target",
		Detail: fmt.Sprintf("a spot check missed %d of %d sampled documents; ids: %s", d.Missing, d.Sampled, strings.Join(d.Examples, ", ")),
		Risk:   "applications do not find the missing documents",
		Urgent: true,
	}

	const findCause = "find out which program deletes the documents"
	wait := "kafkasync store wait " + s.Name + " --strict"

	switch d.State {
	case api.DamageRepairing:
		p.Risk += " until the running pass has restored them"
		p.Fix = findCause + "\nto speed up the repair, and wait for it: " + wait
	case api.DamageWaiting:
		p.Risk += "; documents have gone missing repeatedly, so the next repair starts at " + d.RepairAt.UTC().Format("15:04:05 MST")
		p.Fix = findCause + "\nto repair now: " + wait
	case api.DamageUnrepairable:
		p.Risk += ", and no repair can restore them: the target accepts these documents, but does not keep them"
		p.Fix = "check whether an ingest pipeline or a trigger drops the documents; if that is intended, exclude them in the store's query\n" +
			"otherwise correct the target, and then: kafkasync store verify " + s.Name + " --repair"
	}
	return []Problem{p.as("store", s.Name, "damage")}
}

// uncheckedStoreNames returns the stores whose spot checks say nothing about their targets.
func uncheckedStoreNames(s *api.Status) (names []string) {
	for i := range s.Stores {
		if s.Stores[i].MayBeDamaged() {
			names = append(names, s.Stores[i].Name)
		}
	}
	return names
}
