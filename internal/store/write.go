package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxKeys and maxBytes bound the documents that are loaded and written at once. A single document may be larger.
	maxKeys  = 1000
	maxBytes = 4 << 20
	// maxAge is how old loaded documents may be when they are written. A target remembers the version of a deleted document only for a while,
	// so a process that was frozen for longer could bring it back.
	maxAge = time.Minute
	// maxReason is how many bytes of the reason for a refusal are kept.
	maxReason = 300
)

// Handle implements consumer.Handler. The database decides whether a document is written or deleted, and not the operation of a message.
func (f *fill) Handle(ctx context.Context, batch []kafkasync.Message) error {
	partition := batch[0].Partition
	f.inHand.Store(partition, batch[0].Committed.Add(batch[0].Delayed))
	if err := f.carryOut(ctx, batch); err != nil {
		return cmp.Or(f.unlessLost(ctx, err), err) // the batch is not done in any case
	}
	f.inHand.Delete(partition)
	return nil
}

// work is what a batch of messages asks for.
type work struct {
	docs     []Document      // each once, and without a body yet
	commits  []source.Commit // the transactions that the documents have to show
	truncate int64           // the version of the last truncate; 0 if there is none
	sweep    int64           // the highest one; 0 if there is none
	pass     string          // why the fill needs a pass; "" if it needs none
}

func (f *fill) workOf(batch []kafkasync.Message) work {
	w, at := work{docs: make([]Document, 0, len(batch))}, make(map[string]int, len(batch))
	for i := range batch {
		m := &batch[i]
		if m.Table != f.def.Table || m.Pipeline != f.def.Pipeline { // several tables may share the topic
			continue
		}
		version := consumer.Version(m)
		if m.Op == kafkasync.Truncated {
			if w.truncate = max(w.truncate, version); f.known().ReadsChildren() {
				w.pass = m.Table + " was truncated, and its inheriting tables may still have rows"
			}
			continue
		}
		// A public backfill omits inheriting tables. Without a Reader, its sweep would delete
		// their documents.
		if m.Sweep > 0 && m.For == "" && f.target.Reader == nil && f.known().ReadsChildren() {
			w.pass = m.Table + " was backfilled without its inheriting tables"
		} else {
			w.sweep = max(w.sweep, m.Sweep)
		}
		commit := source.Commit{Pos: m.Pos, Xid: m.Xid, At: m.Committed}
		if m.Pos != "" && (len(w.commits) == 0 || w.commits[len(w.commits)-1] != commit) {
			w.commits = append(w.commits, commit)
		}
		// The consumer keeps both messages of a row if their payloads differ.
		if n, known := at[string(m.Key)]; known {
			w.docs[n].Version = max(w.docs[n].Version, version)
			continue
		}
		id := string(m.Key)
		at[id], w.docs = len(w.docs), append(w.docs, Document{ID: id, Version: version})
	}
	return w
}

func (f *fill) carryOut(ctx context.Context, batch []kafkasync.Message) error {
	if f.target.Queue != nil {
		return f.enqueue(ctx, batch)
	}
	w := f.workOf(batch)
	if pass := f.known().Passes.Current; pass != nil && f.target.Reader == nil { // this pass is a backfill, whose rows name no commit
		w.commits = append(w.commits, pass.Commits()...)
	}
	if err := f.documents.Await(ctx, w.commits); err != nil {
		return err
	}
	if err := f.writeBatch(ctx, batch, w.docs); err != nil {
		return err
	}
	if w.truncate > 0 { // the documents of later messages have higher versions, and stay
		f.truncating.Lock()
		err := f.target.Writer.DeleteOlder(ctx, f.name, w.truncate)
		f.truncating.Unlock()
		if err != nil {
			return fmt.Errorf("deleting the documents of the truncated table %s: %w", f.def.Table, err)
		}
	}
	if w.sweep > f.known().Sweep || w.pass != "" {
		return f.store.tell(ctx, record.Event{Fill: f.name, Sweep: w.sweep, RequestPass: w.pass})
	}
	return nil
}

// writeBatch is write for the documents of a batch. A large batch spends most of its time queueing for a writer, and all edits overtake
// the batch meanwhile. While the batch is being written, only the edits of other documents do.
func (f *fill) writeBatch(ctx context.Context, batch []kafkasync.Message, docs []Document) error {
	if len(docs) == 0 {
		return nil
	}
	var express chan struct{}
	if len(docs) <= editMessages && f.searched() { // the writers may be busy with a reindex, or with the backlog of other partitions
		express = f.store.editWriter
	}
	stop := f.overtake(ctx, batch, nil)
	release, err := acquire(ctx, f.store.writers, express)
	if stop(); err != nil {
		return err
	}
	defer f.overtake(ctx, batch, docs)()
	defer release()
	return f.writeInTurn(ctx, docs)
}

// acquire takes a token of one of two semaphores. others may be nil.
func acquire(ctx context.Context, tokens, others chan struct{}) (release func(), err error) {
	select {
	case others <- struct{}{}:
		return func() { <-others }, nil
	case tokens <- struct{}{}:
		return func() { <-tokens }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func withVersion(ids []string, version int64) []Document {
	docs := make([]Document, len(ids))
	for i, id := range ids {
		docs[i] = Document{ID: id, Version: version}
	}
	return docs
}

// write loads documents and writes them; those that the query does not return are deleted. A refused document holds up no other: the
// cluster notes it, and it is done.
func (f *fill) write(ctx context.Context, docs []Document) error {
	return f.load(ctx, docs, func(loaded []Document, refused map[string]error) error { return f.writeLoaded(ctx, loaded, refused) })
}

// writeInTurn is write for a caller that holds a token.
func (f *fill) writeInTurn(ctx context.Context, docs []Document) error {
	return f.loadInTurn(ctx, docs, func(loaded []Document, refused map[string]error) error { return f.writeLoaded(ctx, loaded, refused) })
}

// writeLoaded writes the documents that the query could make, and adds those that the target does not take to refused.
func (f *fill) writeLoaded(ctx context.Context, loaded []Document, refused map[string]error) error {
	taken := loaded
	if len(refused) > 0 {
		taken = slices.DeleteFunc(slices.Clone(loaded), func(d Document) bool { return refused[d.ID] != nil })
	}
	taken, err := f.withoutRedundant(ctx, taken)
	if err != nil {
		return err
	}
	if len(taken) > 0 {
		untaken, err := f.target.Writer.Write(ctx, f.name, taken)
		if err != nil {
			return err
		}
		maps.Copy(refused, untaken)
		f.store.written.Add(uint64(len(taken) - len(untaken)))
	}
	return f.noteRefusals(ctx, loaded, refused)
}

// load calls use for one part of docs after the other, with their bodies; a body is nil if the query does not return the document. refused
// says why it could not make some of them. The bodies are valid only during the call.
func (f *fill) load(ctx context.Context, docs []Document, use func(loaded []Document, refused map[string]error) error) error {
	if len(docs) == 0 {
		return nil
	}
	release, err := acquire(ctx, f.store.writers, nil)
	if err != nil {
		return err
	}
	defer release()
	return f.loadInTurn(ctx, docs, use)
}

// loadInTurn is load for a caller that holds a token.
func (f *fill) loadInTurn(ctx context.Context, docs []Document, use func(loaded []Document, refused map[string]error) error) error {
	if err := f.store.mayRun(f.def.Query); err != nil {
		return err
	}
	listed := reasonsOf(f.known())
	for maxDocs := f.fitting.Load(); len(docs) > 0; {
		part, began := firstPart(docs, int(maxDocs), listed), time.Now()
		refused, size, err := f.loadPart(ctx, part)
		age := time.Now().Round(0).Sub(began) // by the wall clock, since the monotonic one stands still while the machine sleeps
		f.loadWork.Add(int64(min(age, maxStep)))
		switch {
		case errors.Is(err, errTooMany), err == nil && age > maxAge && len(part) > 1: // too old to be written: a smaller part is faster
			maxDocs = int64(len(part) / 2)
			f.fitting.Store(maxDocs)
			continue
		case err != nil:
			return err
		case age > maxAge:
			return fmt.Errorf("a document was read from the database %s ago and may be stale, so it will be reloaded before it is written",
				age.Round(time.Second))
		case len(part) == int(maxDocs) && size < maxBytes/4:
			maxDocs = min(maxKeys, 2*maxDocs)
			f.fitting.Store(maxDocs)
		}
		if err := use(part, refused); err != nil {
			return err
		}
		docs = docs[len(part):]
	}
	return nil
}

// firstPart returns a copy of the documents to be loaded next. One that is listed as refused is loaded alone: if its row is slow, it would
// make the statement for the others fail, and several such rows in a row would be blamed on the query.
func firstPart(docs []Document, maxDocs int, listed map[string]string) []Document {
	docs = docs[:min(len(docs), maxDocs)]
	for i := range docs {
		if _, refused := listed[docs[i].ID]; refused {
			return slices.Clone(docs[:max(i, 1)])
		}
	}
	return slices.Clone(docs)
}

// reasonsOf returns by ID why the documents are refused that a fill lists.
func reasonsOf(known *record.Fill) map[string]string {
	reasons := make(map[string]string, len(known.Refused))
	for _, r := range known.Refused {
		reasons[r.ID] = r.Why
	}
	return reasons
}

// errTooMany says that documents have to be loaded in smaller parts.
var errTooMany = errors.New("the batch of documents is too large to load in one query")

// loadPart sets the bodies of docs, and returns their size.
func (f *fill) loadPart(ctx context.Context, docs []Document) (refused map[string]error, size int, err error) {
	refused = map[string]error{}
	// A panic would end this process, and then each one that gets the same messages. Smaller parts find the document that causes it.
	defer func() {
		switch cause := recover(); {
		case cause == nil:
		case len(docs) > 1:
			err = errTooMany
		default:
			refused[docs[0].ID], err = fmt.Errorf("kafkasync cannot process the document because of a bug: %v", cause), nil
		}
	}()
	keys := idsOf(docs)
	var scratch []byte
	err = f.documents.Load(ctx, keys, func(i int, fields []source.Field, why error) error {
		if why == nil {
			scratch, why = route.AppendDocument(scratch[:0], fields, f.store.cfg.Encoding, f.def.Booleans)
		}
		if why != nil {
			refused[keys[i]] = why
			return nil //nolint:nilerr // a refused document holds up no other
		}
		if size += len(scratch); size > maxBytes && len(docs) > 1 {
			return errTooMany
		}
		docs[i].Body = slices.Clone(scratch)
		delete(refused, keys[i])
		return nil
	})
	return refused, size, err
}

// noteRefusals tells the cluster which of the documents are refused, and which are refused no more.
func (f *fill) noteRefusals(ctx context.Context, docs []Document, refused map[string]error) error {
	known := f.known()
	if len(refused) == 0 && len(known.Refused) == 0 {
		return nil
	}
	before := reasonsOf(known)
	e, room := record.Event{Fill: f.name}, record.MaxRefused-len(known.Refused)
	for i := range docs {
		id := docs[i].ID
		was, listed := before[id]
		if refused[id] == nil {
			if listed {
				e.Accepted = append(e.Accepted, id)
			}
			continue
		}
		switch why := shortened(refused[id].Error(), maxReason); {
		case listed && why == was:
		case listed, len(e.Refused) < room:
			e.Refused = append(e.Refused, record.Refusal{ID: id, Why: why})
		default:
			e.MoreRefused = !known.MoreRefused
		}
	}
	if len(e.Refused) == 0 && len(e.Accepted) == 0 && !e.MoreRefused {
		return nil
	}
	if len(e.Refused) > 0 {
		f.store.cfg.Logger.WarnContext(ctx, "documents "+
			"were rejected", "fill", f.name, "count", len(refused), "id", e.Refused[0].ID, "why", e.Refused[0].Why)
	}
	return f.store.tell(ctx, e)
}

// shortened returns at most so many bytes of a text.
func shortened(text string, maxLength int) string {
	if len(text) > maxLength {
		text = text[:maxLength-len("...")] + "..."
	}
	return strings.ToValidUTF8(text, "")
}
