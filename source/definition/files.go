package definition

import (
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// File is the storage of a Postgres table or partition.
type File struct {
	Relation uint32 `json:"relation"` // the OID of the table or partition
	// Node is the relfilenode. It is 0 for a partition that only the WAL has shown so far.
	Node uint32 `json:"node,omitempty"`
	// Attachment changes whenever the partition is attached again.
	Attachment int64 `json:"attachment,omitempty"`
	Unlogged   bool  `json:"unlogged,omitempty"`
	// Filled is set unless the file is known to have had no rows.
	Filled bool `json:"filled,omitempty"`
	// Writer is the first transaction that has shown a partition whose Node is 0.
	Writer uint32 `json:"writer,omitempty"`

	Proof Proof `json:"-"` // holds for one comparison
}

// Proof is what the source can show of a new file.
type Proof int

// The proofs. The zero value stands for doubt.
const (
	NoProof Proof = iota
	// Logged is a file that has neither gained nor lost a row without a logged change, as after
	// VACUUM FULL.
	Logged
	// OnlyGained is a file that may have rows which the WAL has not shown, but has lost none.
	OnlyGained
	// Rewritten is the file of a table without partitions. The WAL has each of its truncates.
	Rewritten
	// Reloaded is the file of a partition whose table was truncated and written in one transaction.
	// That transaction may have truncated the partition once more, which leaves no trace.
	Reloaded
)

// FilesByRelation returns a new map of the table's files.
func (t *Table) FilesByRelation() map[uint32]File {
	files := make(map[uint32]File, len(t.Files))
	for _, f := range t.Files {
		files[f.Relation] = f
	}
	return files
}

// fileChanges is what has happened to the files of a table.
type fileChanges struct {
	cause       string // of a gap, without its prefix
	kind        source.GapKind
	removesRows bool
	partitions  source.Partitions
}

func compareFiles(before, after *Table) (changes fileChanges) {
	gone := before.FilesByRelation()
	for _, is := range after.Files {
		changes.add(gone[is.Relation], is)
		delete(gone, is.Relation)
	}

	for _, was := range gone {
		if was.Filled {
			changes.partitions.Departed = append(changes.partitions.Departed, was.Relation)
			changes.removesRows = true
		}
	}
	slices.Sort(changes.partitions.Departed)
	return changes
}

// add compares two files of one relation. was is zero for a new partition.
func (c *fileChanges) add(was, is File) {
	hasReturned := was.Node != 0 && was.Attachment != is.Attachment

	switch {
	case !was.Filled && !is.Filled:
	case is.Unlogged: // the status reports that, and the gap follows once it ends
	case was.Unlogged:
		c.addGap(was, causeWasUnlogged, source.GapMigration)
	case !was.Filled:
		c.addArrived(is)
	case hasReturned:
		c.addGap(was, causeReturned, source.GapMigration)
	case was.Node == is.Node || is.Proof == Logged:
	case is.Proof == OnlyGained:
		c.addArrived(is)
	case is.Proof == Rewritten:
		c.addGap(was, causeRewritten, source.GapColumns)
	case is.Proof == Reloaded:
		c.addGap(was, causeReloaded, source.GapColumns)
	default:
		c.addGap(was, causeRewritten, source.GapMigration)
	}
}

func (c *fileChanges) addArrived(is File) {
	if is.Filled {
		c.partitions.Arrived = append(c.partitions.Arrived, is.Relation)
	}
}

// addGap keeps the first cause among those of the strictest kind.
func (c *fileChanges) addGap(was File, cause string, kind source.GapKind) {
	c.removesRows = c.removesRows || was.Filled

	if c.cause == "" || c.kind != source.GapMigration && kind == source.GapMigration {
		c.cause = cause
		c.kind = kind
	}
}

// keepOnlyRewrites forgets what the pass of a store repairs by itself.
func (c *fileChanges) keepOnlyRewrites() {
	c.partitions = source.Partitions{}
	if c.cause != causeRewritten {
		c.cause = ""
	}
}
