package health

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// blocking returns the problem with a risk that says what happens to the documents of the store.
func (p Problem) blocking(s *api.Store) Problem {
	p.Urgent = s.PausedSince == nil && !s.Updates.Continue()
	p.mergeRisk(&Problem{blocked: []*api.Store{s}})
	return p
}

// mergeRisk adds the risk and the blocked stores of another problem with the same cause.
func (p *Problem) mergeRisk(other *Problem) {
	p.otherRisk = appendIfMissing(p.riskBesideDocuments(), "; ", other.riskBesideDocuments())
	for _, s := range other.blocked {
		if !slices.Contains(p.blocked, s) {
			p.blocked = append(slices.Clip(p.blocked), s)
		}
	}

	var risks []string
	for _, alike := range slicesx.GroupBy(p.blocked, func(s **api.Store) (string, bool) { return riskToDocuments(*s, ""), true }) {
		names := slicesx.Map(alike, func(s **api.Store) string { return (*s).Name })

		whose := " of " + formatStoreNames(names)
		if len(p.blocked) == 1 && p.who == "store "+names[0] { // the headline names the store
			whose = ""
		}
		risks = append(risks, riskToDocuments(*alike[0], whose))
	}

	p.Risk = appendIfMissing(strings.Join(risks, "; "), "; ", p.otherRisk)
}

func (p *Problem) riskBesideDocuments() string {
	if len(p.blocked) == 0 {
		return p.Risk
	}
	return p.otherRisk
}

// riskToDocuments says whether the documents of a waiting store are still being updated. whose is
// "", or a text such as " of store search".
func riskToDocuments(s *api.Store, whose string) string {
	documents := "the documents" + whose

	switch s.Updates {
	case record.UpdatesContinue:
		return documents + " are still being updated, but a reindex or repair may not finish"
	case record.UpdatesAsBefore:
		return documents + " are still being updated as before, but the change to the config file is not in effect"
	case record.UpdatesStopped:
		return documents + " are not being updated, so applications read stale data"
	case record.UpdatesIncomplete:
		return documents + " are incomplete, so applications find only some of them, or none"
	}
	return documents + " may not be updated until this is fixed"
}

func formatStoreNames(names []string) string {
	if len(names) == 1 {
		return "store " + names[0]
	}
	return "stores " + human.ListUpTo(names, 5)
}

// waitsFor reports whether the problem is that a store's pipeline is stalled.
func (p *Problem) waitsFor(pipeline *api.Pipeline) bool {
	return len(p.blocked) == 1 && p.ofPipeline && p.blocked[0].Pipeline == pipeline.Name
}

// blamePipelines gives the stores that wait for their pipeline the cause of that pipeline's
// problem, so that mergeByCause reports the cause once.
func blamePipelines(all []Problem, s *api.Status) {
	for i := range s.Pipelines {
		pipeline := &s.Pipelines[i]
		stalls := func(id string) bool {
			return id == "pipeline/"+pipeline.Name+"/"+aspectError || id == "pipeline/"+pipeline.Name+"/"+aspectPaused
		}

		at := slices.IndexFunc(all, func(p Problem) bool { return slices.ContainsFunc(p.IDs, stalls) })
		if at < 0 {
			continue
		}

		for j := range all {
			if p := &all[j]; p.waitsFor(pipeline) {
				p.cause = all[at].cause
				p.Fix = ""
			}
		}
	}
}
