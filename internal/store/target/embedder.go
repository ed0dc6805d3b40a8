package target

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// VectorReader is a Reader whose Writer stores Document.Vectors and Document.VectorState.
type VectorReader interface {
	// Vectors returns the stored vectors of the listed documents in the given fields, by document
	// ID. It sees every acknowledged write, even before an index refresh. It omits invalid and
	// edited vectors, and returns those of chunks one by one, in order. Unless hasChunks is set, it
	// may omit those of chunks.
	Vectors(ctx context.Context, generation string, ids, fields []string, hasChunks bool) (map[string][]Vector, error)
	// ListDocsAwaitingEmbedding returns up to limit IDs of documents whose vectors are missing or
	// outdated (VectorsPending), and their total number. It may miss writes since the last index
	// refresh. It may also list a document that no longer exists, until the store writes a delete
	// for that ID.
	ListDocsAwaitingEmbedding(ctx context.Context, generation string, limit int) (ids []string, total int64, err error)
}

// Leader lets an Embedder read and change the store's Raft state, through the cluster's leader.
type Leader interface {
	// CachedState returns the store's state as last received from the leader. The caller must not
	// modify it.
	CachedState() *record.Answer
	// Send applies a change to the store's Raft state. When it returns, the change is committed,
	// and the locally cached state includes the change.
	Send(ctx context.Context, e record.Event) error
}

// Embedder is the step between loading and writing that adds vectors to documents.
type Embedder interface {
	// EmbedAndWrite adds vectors to documents, and passes the documents to the target's Writer. If
	// the embedding provider fails, it returns no error, and writes the documents with the state
	// VectorsPending.
	EmbedAndWrite(
		ctx context.Context, leader Leader, generation string, embeds []record.Embed, docs []Document,
	) (rejected map[string]error, err error)

	// AddCost adds to cost what EmbedAndWrite would send to the provider for one field.
	AddCost(ctx context.Context, cost *EmbedCost, known *record.Record, generation string, e record.Embed, docs []Document) error

	// CheckProvidersAndSaveUsage is called every few seconds. It records in Raft how many model
	// tokens were used, and tests whether an embedding API that has failed works again. It returns
	// why an API is unavailable, or nil.
	CheckProvidersAndSaveUsage(ctx context.Context, leader Leader) error

	// CanEmbedNow reports whether an embedding provider is available right now for each of the
	// given vector fields.
	CanEmbedNow(leader Leader, embeds []record.Embed) bool

	// Counts returns usage totals since the Embedder was created, such as the number of tokens
	// spent and of texts embedded.
	Counts() record.EmbedCounts
}

// EmbedCost is what it would take to write some documents. Each chunk counts as a text.
type EmbedCost struct {
	Texts   int
	Missing int   // texts without a reusable vector
	Tokens  int64 // of the missing texts
}

// Warning returns a warning if most texts of a sample of rows must be embedded; otherwise nil. rows
// is the size of the table, or 0 if unknown.
func (c EmbedCost) Warning(field string, sampled int, rows int64) *kafkasync.Fault {
	if 2*c.Missing <= c.Texts {
		return nil
	}

	scope := "for " + human.Pluralize(int(rows), "row")
	if rows == 0 {
		rows = 1000
		scope = "per 1,000 rows"
	}

	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What: fmt.Sprintf("the field %s has no reusable vector for %d of the first %d texts; embedding them all takes about %s %s",
			field, c.Missing, c.Texts, human.Pluralize(int(c.Tokens*rows/int64(sampled)), "token"), scope),
		Risk: "the provider bills these tokens",
		Fix:  "if that is not intended, restore the previous query and embed settings; tokens_per_day under embed limits the cost",
	}
}
