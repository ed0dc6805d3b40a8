package trace

import (
	"crypto/sha256"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// queryFingerprint returns source.Trace.Fingerprint. Another format would start a pass after an
// upgrade.
func (a *analysis) queryFingerprint(tenant string) string {
	var parts []string
	for _, it := range a.sharedTableReferences(tenant) {
		for _, c := range a.columnsInFingerprint(it) {
			parts = append(parts, fmt.Sprintf("%s %q %q %q %q %t", it.relation.SQL, c.Name, c.Type, c.Generated, c.Definition, c.NotNull))
		}

		parts = append(parts, it.relation.SQL)
		for _, child := range it.relation.Children {
			parts = append(parts, child.SQL)
		}
	}

	return hashOfSet(slicesx.SortedSet(a.definitions, parts))
}

// queryRevision returns source.Trace.Revision.
func (a *analysis) queryRevision(tenant string) string {
	var labels []string
	for _, it := range a.sharedTableReferences(tenant) {
		for _, c := range a.columnsInFingerprint(it) {
			labels = append(labels, c.Revision)
		}
	}

	revisions := slicesx.Without(slicesx.SortedSet(a.revisions, labels), "")
	if len(revisions) == 0 {
		return ""
	}
	return hashOfSet(revisions)
}

// sharedTableReferences leaves out a tenant's own tables, whose DDL the census detects.
func (a *analysis) sharedTableReferences(tenant string) []*fromItem {
	return slicesx.Filter(a.tableReferences(), func(it *fromItem) bool { return tenant == "" || it.relation.Schema != tenant })
}

func (a *analysis) columnsInFingerprint(it *fromItem) (read []Column) {
	for i, c := range it.relation.Columns {
		if it.reads[i] || it.readsAll || a.unsupported != nil {
			read = append(read, c)
		}
	}
	return read
}

func hashOfSet(sorted []string) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(fmt.Appendf(nil, "%q", sorted)))
}
