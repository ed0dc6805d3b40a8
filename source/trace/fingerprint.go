package trace

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// hashDefinitions returns source.Trace.Fingerprint and Revision. It leaves out a tenant's own
// tables, whose DDL the census detects. Another format would start a pass after an upgrade.
func (a *analysis) hashDefinitions(tenant string) (fingerprint, revision string) {
	parts := slices.Clone(a.definitions)
	revisions := slices.Clone(a.revisions)

	for _, it := range a.tableReferences() {
		if tenant != "" && it.relation.Schema == tenant {
			continue
		}

		for i, c := range it.relation.Columns {
			if it.reads[i] || it.readsAll || a.unsupported != nil {
				parts = append(parts, fmt.Sprintf("%s %q %q %q %q %t", it.relation.SQL, c.Name, c.Type, c.Generated, c.Definition, c.NotNull))
				revisions = append(revisions, c.Revision)
			}
		}
		parts = append(parts, it.relation.SQL)
		for _, child := range it.relation.Children {
			parts = append(parts, child.SQL)
		}
	}

	if revisions = slicesx.Without(revisions, ""); len(revisions) > 0 {
		revision = hashOfSet(revisions)
	}
	return hashOfSet(parts), revision
}

func hashOfSet(parts []string) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(fmt.Appendf(nil, "%q", slicesx.SortedSet(parts))))
}
