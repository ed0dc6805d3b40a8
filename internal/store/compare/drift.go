package compare

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// getBatchSize is how many whole documents are read from the target at once.
const getBatchSize = 100

// drift holds documents that differ from the query although no pending Kafka message will update
// them, and the names of the fields that differ. It covers one batch of rechecked documents.
type drift struct {
	documents map[string]comparison
	fields    []string
}

// confirmDrift rechecks the mismatched documents in p.suspects, and returns the ones that no
// pending Kafka message will update. It also removes the false alarms from p.suspects.
//
// The result triggers a warning, so it omits doubtful documents: a wrong warning costs more than a
// missing warning. The omitted documents are still repaired.
func (p *pass) confirmDrift(ctx context.Context) (found drift, err error) {
	p.leaveToTenantPasses(found)

	// Compare again: most mismatches were changes in flight, which have been applied by now.
	if found.documents, err = p.compareAgain(ctx, p.suspects); err != nil {
		return found, err
	}
	for id, one := range found.documents {
		p.suspects[id] = one
		if one.want == one.got || one.changedByOtherProgram() {
			delete(found.documents, id)
			if one.want == one.got || p.cfg.Target.Watcher == nil {
				delete(p.suspects, id)
			}
		}
	}

	// Missing documents may be damage, which a spot check must report before they pass for drift.
	if slices.ContainsFunc(slices.Collect(maps.Values(found.documents)), func(c comparison) bool { return !c.got.exists }) {
		p.cfg.OnMissing()
	}

	var versions map[string]int64
	err = p.recheckMismatches(ctx, found.documents, func(ctx context.Context) (err error) {
		if versions != nil { // gives every process time to detect data loss in the target
			wait.For(ctx, p.cfg.LossDelay)
		}

		isCaughtUp := !p.staleDocumentsAreExpected() && p.cfg.CatchUp(ctx) == nil
		if !isCaughtUp || p.staleDocumentsAreExpected() {
			// The mismatches may be changes that have not reached the store yet, so report none,
			// and leave the deletes to a later reconciliation. If the pipeline merely lags,
			// deleting now could needlessly trip the delete guard. If it has missed changes, a
			// backfill follows, and the full number of deletes is known only when that backfill
			// ends.
			maps.DeleteFunc(p.suspects, func(_ string, one comparison) bool { return !one.want.exists })
			clear(found.documents)
			return nil
		}

		p.leaveToTenantPasses(found)
		if versions == nil {
			var deleted []string
			versions, deleted, err = p.readVersions(ctx, found.documents)
			p.forgetDeleted(found, deleted)
		}
		return err
	})
	if err != nil {
		return drift{}, err
	}
	if len(found.documents) == 0 {
		return drift{}, nil
	}

	// Ignore the documents whose version has changed between the comparisons. A row that keeps
	// flipping between two values can look equally stale at every comparison. But each flip sends a
	// message that raises the document's version, which proves that changes do arrive.
	now, deleted, err := p.readVersions(ctx, found.documents)
	p.forgetDeleted(found, deleted)
	maps.DeleteFunc(found.documents, func(id string, _ comparison) bool { return now[id] != versions[id] })
	if err != nil {
		return found, err
	}

	found.fields, err = p.findDifferingFields(ctx, exampleIDs(found.documents))
	return found, err
}

// staleDocumentsAreExpected reports whether the store is in a state in which documents are known to
// differ from the query, such as during a reindex or after a schema change. Such differences must
// not raise an alarm.
func (p *pass) staleDocumentsAreExpected() bool {
	return !p.cfg.Leader.CachedState().Record.IsSettledApartFromTenants() || p.progress.Held > 0
}

// leaveToTenantPasses drops the documents of the tenants that await a pass, which explains their
// differences.
func (p *pass) leaveToTenantPasses(found drift) {
	awaiting := p.cfg.state().Passes.TenantsAwaitingPass()
	isExplained := func(id string, _ comparison) bool {
		_, awaits := slices.BinarySearch(awaiting, tenant.Of(id))
		return awaits
	}

	maps.DeleteFunc(p.suspects, isExplained)
	maps.DeleteFunc(found.documents, isExplained)
}

// readVersions returns the version that each document has in the target, and the IDs of those that
// another program has deleted. After an error, it returns what it has read so far.
func (p *pass) readVersions(
	ctx context.Context, documents map[string]comparison,
) (versions map[string]int64, deleted []string, err error) {
	versions = map[string]int64{}
	err = p.readDocuments(ctx, slices.Collect(maps.Keys(documents)), func(d target.Document) {
		versions[d.ID] = d.Version
		if d.Body == nil {
			deleted = append(deleted, d.ID)
		}
	})
	return versions, deleted, err
}

// forgetDeleted drops the documents that another program has deleted, so that they are not reported
// as missed changes.
func (p *pass) forgetDeleted(found drift, deleted []string) {
	for _, id := range deleted {
		delete(found.documents, id)
		if p.cfg.Target.Watcher == nil {
			delete(p.suspects, id)
		}
	}
}

func (p *pass) readDocuments(ctx context.Context, ids []string, each func(target.Document)) error {
	defer p.recordTimeSpentOnTarget(time.Now(), 0)
	for some := range slices.Chunk(ids, getBatchSize) {
		docs, err := p.cfg.Target.Reader.Get(ctx, p.cfg.Generation, some)
		if err != nil {
			return err
		}
		for _, d := range docs {
			each(d)
		}
	}
	return nil
}

// findDifferingFields reads the given documents from both the target and the query, and returns the
// names of the fields that differ.
func (p *pass) findDifferingFields(ctx context.Context, ids []string) (fields []string, err error) {
	stored := map[string][]byte{}
	if err := p.readDocuments(ctx, ids, func(d target.Document) { stored[d.ID] = d.Body }); err != nil {
		return nil, err
	}

	err = p.cfg.Loader.Load(ctx, target.NewDocuments(ids, 0), func(loaded []target.Document, _ map[string]error) error {
		for _, d := range loaded {
			fields = append(fields, differingFields(stored[d.ID], d.Body)...)
		}
		return nil
	})
	return fields, err
}

// differingFields returns the sorted names of the fields that have different values in the JSON
// documents a and b. It ignores a field that only one document has.
func differingFields(a, b []byte) (names []string) {
	var before, after map[string]json.RawMessage
	if json.Unmarshal(a, &before) != nil || json.Unmarshal(b, &after) != nil {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(after)) {
		if value, both := before[name]; both && !bytes.Equal(value, after[name]) {
			names = append(names, record.Truncate(name, record.MaxReasonBytes))
		}
	}
	return names
}

func exampleIDs(documents map[string]comparison) []string {
	return slices.Sorted(maps.Keys(documents))[:min(len(documents), maxExamples)]
}

// recordDrift logs a warning about stale documents that no pending Kafka message explains, after
// the caller has tried to repair them. It adds to p.drift how many were stale, and how many still
// are. The next saveProgress sends p.drift to the leader.
func (p *pass) recordDrift(ctx context.Context, found drift) error {
	known := p.cfg.state()
	rejected := known.Rejections()
	maps.DeleteFunc(found.documents, func(id string, _ comparison) bool { return rejected[id] != "" })
	if len(found.documents) == 0 || p.staleDocumentsAreExpected() {
		return nil
	}

	now, err := p.compareAgain(ctx, found.documents)
	if err != nil {
		return err
	}

	n := int64(len(found.documents))
	var unrepaired int64
	for id, before := range found.documents {
		if now[id] == before {
			unrepaired++
		}
	}

	total := cmp.Or(p.drift, &record.Drift{Documents: known.Drift.Documents, Repaired: known.Drift.Repaired})
	total.Documents += n
	total.Unrepaired += unrepaired
	total.Found = p.cfg.Leader.CachedState().Now
	if unrepaired < n {
		total.Repaired = total.Found
	}

	examples := exampleIDs(found.documents)
	total.Examples = Examples(total.Examples, examples)
	total.Fields = Examples(total.Fields, found.fields)
	p.drift = total

	p.cfg.Logger.WarnContext(ctx, "a background pass has found stale documents that no change explains (drift)",
		"documents", n, "unrepaired", unrepaired, "ids", Examples(examples), "fields", Examples(found.fields))
	p.savedAt = time.Time{}
	return nil
}

// Examples returns up to maxExamples distinct strings from the lists, in sorted order. Each
// string is truncated to record.MaxReasonBytes bytes.
func Examples(lists ...[]string) []string {
	all := slicesx.SortedSet(lists...)
	all = all[:min(len(all), maxExamples)]
	for i := range all {
		all[i] = record.Truncate(all[i], record.MaxReasonBytes)
	}
	return all
}
