package migration

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// A table with children by INHERITS is published with their rows. DDL or TRUNCATE on a child
// therefore changes the parent's rows, but none of the parent's catalog rows. So the children's
// data files count as the parent's.

// addVersionsOfChildren makes a child's new file change the versions of its ancestors.
func (w *Watch) addVersionsOfChildren(versions map[uint32]tableVersion, storage map[uint32]int64) {
	for oid, version := range versions {
		for _, child := range w.tables[oid].Children {
			version.storage += storage[child.OID]
		}
		versions[oid] = version
	}
}

// readFilesOfChildren adds the files of the children that exist to their ancestors.
func (w *Watch) readFilesOfChildren(ctx context.Context, tx pgx.Tx, found map[uint32]*observed) error {
	children := map[uint32]*observed{}
	var oids []uint32
	for oid := range found {
		for _, child := range w.tables[oid].Children {
			if children[child.OID] == nil {
				children[child.OID] = &observed{origins: map[uint32]origin{}}
				oids = append(oids, child.OID)
			}
		}
	}
	if len(oids) == 0 {
		return nil
	}

	if err := readFiles(ctx, tx, oids, children); err != nil {
		return err
	}

	for oid, ancestor := range found {
		for _, child := range w.tables[oid].Children {
			for _, f := range children[child.OID].Files {
				f.Attachment = child.Attachment
				ancestor.Files = append(ancestor.Files, f)
				ancestor.origins[f.Relation] = children[child.OID].origins[f.Relation]
			}
		}
		sortFiles(ancestor.Files)
	}
	return nil
}
