package record

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
)

// Reports are the latest reports of a store's live processes, sorted by process.
type Reports []Report

// InCharge returns the report of the process that runs the store's singleton tasks, such as passes;
// nil if no process runs. It prefers a process whose config matches the newest generation, and then
// one that is ready. Among equals, it takes the first.
func (rs Reports) InCharge(known *Record) *Report {
	var best *Report
	bestRank := -1

	for i := range rs {
		rank := 0
		if newest := known.NewestGeneration(); newest != nil && rs[i].Definition.Hash == newest.Definition.Hash {
			rank += 2
		}
		if rs[i].Ready {
			rank++
		}

		if rank > bestRank {
			best, bestRank = &rs[i], rank
		}
	}
	return best
}

// DefinitionsDiffer reports whether the processes have different definitions of the store.
func (rs Reports) DefinitionsDiffer() bool {
	return slices.ContainsFunc(rs, func(r Report) bool { return r.Definition.Hash != rs[0].Definition.Hash })
}

// Writes returns a text that changes whenever a process has written documents, has handled a
// message such as a truncate, or has come or gone.
func (rs Reports) Writes() string {
	hash := sha256.New()
	for i := range rs {
		done := map[string]map[int32]int64{}
		for generation, p := range rs[i].Generations {
			done[generation] = p.Done
		}
		_, _ = fmt.Fprintln(hash, rs[i].Process, rs[i].Written, done) // a hash never fails
	}
	return fmt.Sprintf("%.8x", hash.Sum(nil))
}

// Progress combines the reports about one generation. It has the highest lag, and the counts of the
// process in charge: a process that has lost that role still reports its old counts.
func (rs Reports) Progress(known *Record, generation string) Progress {
	all := Progress{Documents: -1}
	for i := range rs {
		all.Lag = max(all.Lag, rs[i].Generations[generation].Lag)
	}

	if p, has := cmp.Or(rs.InCharge(known), &Report{}).Generations[generation]; has {
		all.Documents = p.Documents
		all.Checked = p.Checked
		all.PendingVectors = p.PendingVectors
	}
	return all
}
