package store

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"

	"github.com/cespare/xxhash/v2"

	"github.com/kafkasync/kafkasync"
)

// Target is where the documents of a store are. The methods of its parts take the name of a fill, such as "20261121-103000". Several
// goroutines and several processes call them at the same time, and each call may be repeated. A target that is away or overloaded returns an
// error, and the store tries again.
type Target struct {
	Writer Writer
	// Marker is nil if the target keeps nothing for kafkasync. Then its loss is not noticed.
	Marker Marker
	// Owners is nil if the target keeps nothing for kafkasync. Then any store may write to it.
	Owners Owners
	// Reader is nil if the documents cannot be read back. Then the store cannot be verified.
	Reader Reader
	// Switch is nil if all fills write to the same place. Then a new fill writes over the documents of the former one.
	Switch Switch
	// Queue is nil if the target holds documents.
	Queue Queue
	// Mapper is nil if the target gives fields no types.
	Mapper Mapper
}

// Writer changes the documents of a target.
type Writer interface {
	// Write stores and deletes documents. It leaves out each one of which the target has, or has lately deleted, a higher version. An equal
	// version is written again. refused says by ID why the target does not take a document; all others are done.
	Write(ctx context.Context, fill string, docs []Document) (refused map[string]error, err error)
	// DeleteOlder deletes all documents with a lower version.
	DeleteOlder(ctx context.Context, fill string, version int64) error
	// Try returns an error if the target does not answer or would not take doc. It leaves nothing behind. A doc without a body tries only
	// the address and the login.
	Try(ctx context.Context, doc Document) error
}

// Marker keeps a number beside the documents of a fill. The nodes know that number too, so a target that was emptied or restored from a
// backup gives itself away.
type Marker interface {
	// Create makes the place of a fill, with the mark 0. It does nothing if the fill is there,
	// and returns ErrLost if that fill has another owner.
	Create(ctx context.Context, fill string, owner Owner) error
	// Mark returns ErrLost if the mark of the fill is missing or below least. Else it raises the mark to next.
	Mark(ctx context.Context, fill string, least, next int64) error
}

// Owner identifies the store that a fill belongs to. Targets keep it as JSON. It is zero for the
// fills of earlier releases.
type Owner struct {
	Installation string `json:"installation"` // random, and kept in the Raft state
	Store        string `json:"store"`
	Ephemeral    bool   `json:"ephemeral,omitempty"` // the installation is a 'run --ephemeral'
}

// Conflicts reports whether both owners are known, and differ.
func (o Owner) Conflicts(other Owner) bool { return o != other && o != Owner{} && other != Owner{} }

// Claim is a fill that some installation has created in a target.
type Claim struct {
	Fill   string
	Owner  Owner
	Served bool // applications see the fill
}

// Owners records who owns the fills of a target.
type Owners interface {
	// Claims returns the fills of all installations, but nothing that another program has made.
	Claims(ctx context.Context) ([]Claim, error)
	// Claim sets the owner of a fill that has none.
	Claim(ctx context.Context, fill string, owner Owner) error
}

// Reader reads back what a target holds.
type Reader interface {
	// Hashes returns the Hash of each of these documents that exists. It is 0 for a document that another program has written or changed.
	Hashes(ctx context.Context, fill string, ids []string) (map[string]uint64, error)
	// List returns some IDs of documents whose version is lower than below, or that have none. after is "" at first, and then the next of the
	// last call; next is "" at the end. A document that is not written during the whole listing is returned at least once.
	List(ctx context.Context, fill string, below int64, after string) (ids []string, next string, err error)
	// Count returns the number of documents.
	Count(ctx context.Context, fill string) (int64, error)
}

// Stored is what a target knows of a document without its body.
type Stored struct {
	Version int64
	Hash    uint64 // 0 if another program has written or changed the document
}

// VersionReader is a Reader that also returns versions, at less cost than a write.
type VersionReader interface {
	// Versions returns the documents that exist. Unlike Reader.Hashes, it sees every acknowledged write.
	Versions(ctx context.Context, fill string, ids []string) (map[string]Stored, error)
}

// HashLister is a Reader that returns versions and hashes at less cost without their IDs.
type HashLister interface {
	// HashList returns the documents that exist, in any order and as of the last refresh. It returns none if the target cannot list the fill.
	HashList(ctx context.Context, fill string, ids []string) ([]Stored, error)
}

// Getter is a Reader that returns whole documents, for the few that may have drifted.
type Getter interface {
	// Get returns the documents that exist, and sees every acknowledged write. A body may have
	// fields of the target's own. Body is nil if the target can tell that another program has
	// deleted the document.
	Get(ctx context.Context, fill string, ids []string) ([]Document, error)
}

// Refresher is a Reader whose writes become searchable only after a while.
type Refresher interface {
	// Refresh makes all acknowledged writes searchable.
	Refresh(ctx context.Context, fill string) error
}

// ListEnder is a Reader whose listings hold resources in the target.
type ListEnder interface {
	// EndList abandons a listing. next is what List has returned last. A List that fails has ended its listing.
	EndList(ctx context.Context, next string)
}

// Mapper is the part of a target that gives each field a type.
type Mapper interface {
	// CheckMapping returns a warning for each served field whose type does not hold the values of its column.
	CheckMapping(ctx context.Context) ([]kafkasync.Finding, error)
}

// Switch decides which of several fills the applications see.
type Switch interface {
	// Serve lets applications see this fill, and no other, in one step. It replaces what another program has made only with adopt.
	Serve(ctx context.Context, fill string, adopt bool) error
	// Watch makes sure that applications still see the served fill, or returns an error. next is the fill that is to replace it, or "".
	Watch(ctx context.Context, fill, next string) error
	// Remove deletes a fill with its documents.
	Remove(ctx context.Context, fill string) error
}

// ErrLost says that a target no longer has all that was written to a fill. The store then begins a new fill.
var ErrLost = errors.New("the store's documents were deleted or restored from a backup")

// Document is a document to be written, or one to be deleted.
type Document struct {
	ID      string // the key of the row's messages
	Version int64  // above 0 and below 2^54
	Body    []byte // a JSON object without line breaks; nil: the document is to be deleted
}

// Hash returns the hash of a document's body. It is never 0.
func Hash(body []byte) uint64 { return xxhash.Sum64(body) | 1 }

// Trust returns the TLS settings of a client that trusts the certificates in the file ca beside those of the system; ca may be "".
func Trust(ca string) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca == "" {
		return cfg, nil
	}
	certificates, err := os.ReadFile(ca)
	if err != nil {
		return nil, fmt.Errorf("reading the CA certificates: %w", err)
	}
	if cfg.RootCAs, err = x509.SystemCertPool(); err != nil {
		cfg.RootCAs = x509.NewCertPool()
	}
	if !cfg.RootCAs.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("reading the CA certificates: %s contains no certificate in PEM format", ca)
	}
	return cfg, nil
}
