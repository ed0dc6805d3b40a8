// Package target is the contract between a store and the system that holds its documents, such as
// a search index. An adapter for such a system needs no other package of the store.
package target

import (
	"context"

	"github.com/kafkasync/kafkasync"
)

// Target holds the documents of a store. Its methods take the name of a generation (an initial load
// or a reindex), such as "20261121-103000". They must be idempotent, and safe for concurrent use by
// several goroutines and processes. If the target is down or overloaded, they return an error, and
// the store retries.
type Target struct {
	Writer Writer

	// Marker detects data loss. It is nil if the target cannot hold metadata. Data loss then goes
	// undetected.
	Marker DataLossDetector
	// Owners records which store owns each generation. If it is nil, any store may write to the
	// target.
	Owners OwnerRegistry

	// Reader is nil if documents cannot be read back. The store then cannot be verified.
	Reader Reader
	// ReadBatchSize is the number of hashes that Reader gets in one round trip; 0 for all.
	ReadBatchSize int

	// Switch selects the generation that applications see. It is nil if the target has nothing like
	// an index alias. A reindex then overwrites the documents in place.
	Switch Switcher
	// Queue is nil if the target holds documents rather than messages.
	Queue Queue
	// Mapper checks the field types of an index. It is nil if the target's fields are untyped.
	Mapper MappingChecker
	// Widener is nil unless the target guesses a field's type from its first value.
	Widener Widener
	// Embedder adds vector embeddings to documents, and is nil if the store is configured without
	// any. If Embedder is set, Reader must implement VectorReader.
	Embedder Embedder
	// Watcher is set only if no other program is meant to write to the target. Background
	// reconciliation then also reverts what other programs have written. If Watcher is nil, those
	// writes are left alone.
	Watcher Watcher
}

// Writer changes the documents of a target.
type Writer interface {
	// Write stores and deletes documents. It skips a document if the target holds a higher version
	// of that document, or has recently applied a delete with a higher version. A document with an
	// equal version is written again. The map holds, by ID, the reason for each document that the
	// target rejects; all other documents were applied. See also ContentError.
	Write(ctx context.Context, generation string, docs []Document) (rejected map[string]error, err error)
	// DeleteBelowVersion deletes all documents whose version is lower than the given version.
	DeleteBelowVersion(ctx context.Context, generation string, version int64) error
	// TryWrite returns an error if the target is unreachable or would reject doc. It leaves no data
	// behind. If doc has no body, TryWrite tests only the address and the credentials.
	TryWrite(ctx context.Context, doc Document) error
}

// DataLossDetector detects that a target has lost data. It stores a counter, the mark, beside the
// documents of each generation. The store increments the counter after its writes, and records
// each value in Raft. If the target's counter is missing or lower than Raft's, the target was
// emptied or restored from a backup.
type DataLossDetector interface {
	// Create creates the generation with the given name, along with the counter that
	// detects data loss, which starts at 0. It does nothing if the generation exists, and returns
	// ErrDataLost if the existing generation has another owner.
	Create(ctx context.Context, generation string, owner Owner) error
	// CheckAndRaiseDataLossCounter returns ErrDataLost if the generation's counter is missing or
	// lower than least. Otherwise it raises the counter to next.
	CheckAndRaiseDataLossCounter(ctx context.Context, generation string, least, next int64) error
	// Reconnect makes the target's later calls use new connections, which may reach another server.
	Reconnect()
}

// Reader reads back what a target holds.
type Reader interface {
	// DocumentHashes returns the content hash (see Hash) of each of the given documents that
	// exists. The hash is 0 if another program wrote or changed the document.
	DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error)
	// List returns one page of document IDs. It lists the documents whose version is missing or
	// lower than belowVersion. Pass an empty cursor for the first page, and the returned cursor for
	// each further page. The last page returns an empty cursor. Every matching document is returned
	// at least once, unless it is written during the listing. A cursor holds no state on the
	// server, so any process can continue a listing, at any later time.
	List(ctx context.Context, generation string, belowVersion int64, cursor string) (ids []string, nextCursor string, err error)
	// Count returns the number of documents.
	Count(ctx context.Context, generation string) (int64, error)
	// CountOf returns how many of the listed documents exist, without reading them. It may miss
	// writes that a Refresher has not yet made searchable.
	CountOf(ctx context.Context, generation string, ids []string) (int, error)
	// Get returns the listed documents that exist, and sees every acknowledged write. A body may
	// include extra fields that the target has added. If the target can tell that another program
	// has deleted a document, Get returns that document too, with a nil Body.
	Get(ctx context.Context, generation string, ids []string) ([]Document, error)
}

// Stored is the metadata of a document in the target.
type Stored struct {
	Version int64
	Hash    uint64 // 0 if another program has written or changed the document
}

// VersionReader is a Reader that can look up the versions of documents. The store uses it to skip
// redundant writes, so a lookup must be cheaper than a write.
type VersionReader interface {
	// DocumentVersions returns the version and hash of each listed document that exists, by ID.
	// Unlike Reader.DocumentHashes, it sees every acknowledged write.
	DocumentVersions(ctx context.Context, generation string, ids []string) (map[string]Stored, error)
}

// HashLister is a Reader that can return the versions and hashes of documents without their IDs,
// which is cheaper than returning the IDs too.
type HashLister interface {
	// ListHashes returns the version and hash of each listed document that exists, in any order. It
	// may miss writes that a Refresher has not yet made searchable. It returns nothing if the
	// generation does not support this kind of read.
	ListHashes(ctx context.Context, generation string, ids []string) ([]Stored, error)
}

// Prober is a Reader for which it is much cheaper to say whether a document exists than to read its
// hash.
type Prober interface {
	// Existing returns the set of the listed documents that exist.
	Existing(ctx context.Context, generation string, ids []string) (map[string]bool, error)
}

// Refresher is a Reader whose writes become searchable only after a while.
type Refresher interface {
	// Refresh makes all acknowledged writes searchable.
	Refresh(ctx context.Context, generation string) error
}

// WriteCounter is a Reader for which Count has a side effect: a search engine stops refreshing an
// index only while nobody searches it, and a count is a search.
type WriteCounter interface {
	// CountAdded returns how many documents this process has created in a generation, less those
	// that it has deleted.
	CountAdded(generation string) int64
}

// LossCounter is a Reader whose Count includes the documents that another program has deleted.
type LossCounter interface {
	// CountLost returns their number. Each call looks at a bounded part of the target, so in a
	// large one, the result follows a deletion or a repair only after several calls.
	CountLost(ctx context.Context, generation string) (int64, error)
}

// MappingChecker is implemented by a target whose fields are typed.
type MappingChecker interface {
	// CheckMapping returns a warning for each field of the live index to which the user has given
	// a type that does not fit its column, and for an alias that hides documents.
	CheckMapping(ctx context.Context) ([]kafkasync.Finding, error)
}

// Widener repairs the fields whose type was guessed too narrow from their first value: an integer
// that gets a fraction, or a date that gets other text. A field is named by its path, such as
// "specs.kg".
type Widener interface {
	// FindNarrowFields returns the fields that cannot hold a value of the documents. Those were
	// just written, or are in rejected.
	FindNarrowFields(ctx context.Context, generation string, docs []Document, rejected map[string]error) ([]string, error)
	// JudgeNarrowFields returns the fields that a reindex should widen: those of the given ones
	// that it would repair, and others that are likely to follow. It warns about the rest.
	JudgeNarrowFields(ctx context.Context, generation string, fields []string) (repairable []string, _ []kafkasync.Finding, _ error)
	// Widen makes a generation without documents choose the wider type for the fields.
	Widen(ctx context.Context, generation string, fields []string) error
}

// Watcher detects bulk changes by other programs that a DataLossDetector cannot detect, such as a
// TRUNCATE of the target table.
type Watcher interface {
	// Watch calls requestPass, which schedules a pass, if another program has changed the target in
	// bulk since the last successful call.
	Watch(ctx context.Context, generation string, requestPass func(why string) error) error
}

// Switcher selects the generation that applications see, as an index alias does.
type Switcher interface {
	// MakeLive atomically makes the named generation the only one that applications see. It
	// replaces another program's index or alias only if adopt is set.
	MakeLive(ctx context.Context, generation string, adopt bool) error
	// Watch checks that the alias still points to the named generation. It restores a deleted
	// alias, and returns an AliasConflictError if the alias points elsewhere. next names the
	// generation that is being built to replace this one, or is "".
	Watch(ctx context.Context, generation, next string) error
	// Remove deletes the named generation with its documents.
	Remove(ctx context.Context, generation string) error
}

// Queue is a target that receives messages instead of documents, such as a Redis stream. The
// application reads the queue and loads the rows itself, so the store runs no query.
//
// The target's Writer appends one entry per message, in order, even for a deleted row. Document.ID
// is the message's key, and Document.Body is its value. A truncate of the table arrives as a call
// of Writer.DeleteBelowVersion. Requests to remove stale documents after a backfill are not
// forwarded.
type Queue interface {
	// Trim deletes the queue entries that all of the application's readers have read, and returns
	// warnings about those readers. Every process calls Trim every second. It may return
	// ErrDataLost if the queue's data was deleted.
	Trim(ctx context.Context, generation string) ([]kafkasync.Fault, error)
}

// FitChecker is a Writer whose schema the user manages, so that a migration of the source or the
// target can make the two diverge.
type FitChecker interface {
	// CheckFit compares the target with the query in the config file. It changes nothing.
	CheckFit(ctx context.Context) (Fit, error)
}

// ColumnResetter is a Writer whose writes leave alone the columns that the documents lack.
type ColumnResetter interface {
	// ColumnsToReset returns the quoted names of the columns that a reindex with the query in the
	// config file would reset.
	ColumnsToReset(ctx context.Context) ([]string, error)
	// ResetColumns ends a reindex. It gives their defaults to the columns that the replaced
	// generation wrote, and that this one does not write.
	ResetColumns(ctx context.Context, generation string) error
}

// Fit is the result of a FitChecker. Both fields are nil if all is well.
type Fit struct {
	// Mismatch says why writes fail or change values. Writer.TryWrite fails for the same reason.
	Mismatch *kafkasync.Fault
	// Hazard says how the target can harm the application, although writes work.
	Hazard *kafkasync.Fault
}

// Writers is how many writes a store runs at once: four bulk writes and a small one. With so many
// connections to a target, an edit waits for no bulk write.
const Writers = 5
