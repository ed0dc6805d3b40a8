package store

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/kafkasync/kafkasync/internal/wait"
)

// pair holds the hashes of one document, as the query makes it and as the target has it.
type pair struct{ want, got state }

type state struct {
	exists bool
	hash   uint64
}

// refusedHash is the hash of a document that the query cannot make. A Hash is odd, so such a document always differs.
const refusedHash = 2

func stateOf(d *Document, refused map[string]error) state {
	switch {
	case refused[d.ID] != nil:
		return state{exists: true, hash: refusedHash}
	case d.Body != nil:
		return state{exists: true, hash: Hash(d.Body)}
	}
	return state{}
}

// scan compares a whole target with its query, for a verification or a pass. It walks the table, and lists the target for documents
// without a row, so the two need no common order. After an error, a scan resumes at its cursor.
type scan struct {
	fill   *fill
	pacer  *pacer
	cursor string
	walked bool
	seen   idSums  // of the documents that both the query and the target have
	listed *idSums // of the documents in the target, once they are listed
}

// idSums is a checksum of a set of IDs, in buckets. It tells in constant memory which listed IDs the walk may not have seen, so the other
// documents are loaded only once. An ID that is added twice or not at all costs only a second load of its bucket.
type idSums [1 << 16]uint64

func bucketOf(id string) (bucket uint16, hash uint64) {
	hash = xxhash.Sum64String(id)
	return uint16(hash >> 48), hash
}

func (s *idSums) add(id string) {
	bucket, hash := bucketOf(id)
	s[bucket] += hash
}

// tablePage is one page of the table, without the target's side.
type tablePage struct {
	pairs map[string]pair
	next  string
	err   error
}

// pagesAhead is how many pages of hashes a walk buffers, so that a slow response of the target does not leave the database connection idle.
const pagesAhead = 32

// walk calls each for every page of the table. It loads the next pages while the target is asked about the present one.
func (s *scan) walk(ctx context.Context, each func(map[string]pair) error) error {
	if s.walked {
		return nil
	}
	if err := s.fill.refresh(ctx); err != nil { // Reader.Hashes may read what searches read
		return err
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pages, cursor := make(chan tablePage, pagesAhead), s.cursor
	helpers.Go(func() { s.loadPages(ctx, cursor, pages) })
	// Each row that is inserted between the listing and the walk costs a second load of its bucket, so a slow scan lists at its end.
	if s.pacer.atFullSpeed() && s.listed == nil {
		helpers.Go(func() { s.listed, _ = s.listSums(ctx) }) // after an error, listUnseen lists again
	}
	for !s.walked {
		var page tablePage
		select {
		case page = <-pages:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if page.err != nil {
			return page.err
		}
		if err := s.fill.readHashes(ctx, page.pairs); err != nil {
			return err
		}
		if err := each(page.pairs); err != nil {
			return err
		}
		for id, p := range page.pairs {
			if p.want.exists && p.got.exists {
				s.seen.add(id)
			}
		}
		s.cursor, s.walked = page.next, page.next == ""
	}
	helpers.Wait()
	return nil
}

func (s *scan) loadPages(ctx context.Context, cursor string, pages chan<- tablePage) {
	for {
		page := s.fill.loadPage(ctx, s.pacer, cursor)
		select {
		case pages <- page:
		case <-ctx.Done():
			return
		}
		if cursor = page.next; page.err != nil || cursor == "" {
			return
		}
	}
}

func (f *fill) loadPage(ctx context.Context, pace *pacer, cursor string) (page tablePage) {
	page.err = pace.do(ctx, func() (rows int, err error) {
		var keys []string
		if keys, page.next, err = f.documents.Keys(ctx, cursor, maxKeys); err == nil {
			page.pairs, err = f.loadHashes(ctx, keys)
		}
		return len(keys), err
	})
	return page
}

// listSums returns the checksum of the IDs in the target, or nil and an error.
func (s *scan) listSums(ctx context.Context) (*idSums, error) {
	var sums idSums
	err := s.fill.list(ctx, math.MaxInt64, func(ids []string) error {
		for _, id := range ids {
			sums.add(id)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &sums, nil
}

// listUnseen calls each for the documents of the target that the walk may not have seen.
func (s *scan) listUnseen(ctx context.Context, each func(map[string]pair) error) (err error) {
	if s.listed == nil {
		s.listed, err = s.listSums(ctx)
	}
	if err != nil || *s.listed == s.seen {
		return err
	}
	return s.fill.list(ctx, math.MaxInt64, func(ids []string) error {
		ids = slices.DeleteFunc(ids, func(id string) bool {
			bucket, _ := bucketOf(id)
			return s.listed[bucket] == s.seen[bucket]
		})
		if len(ids) == 0 {
			return nil
		}
		var pairs map[string]pair
		err := s.pacer.do(ctx, func() (_ int, err error) {
			pairs, err = s.fill.compare(ctx, ids)
			return len(ids), err
		})
		if err != nil {
			return err
		}
		return each(pairs)
	})
}

// loadHashes returns the query's side of each pair.
func (f *fill) loadHashes(ctx context.Context, ids []string) (map[string]pair, error) {
	pairs := make(map[string]pair, len(ids))
	return pairs, f.load(ctx, withVersion(ids, 0), func(loaded []Document, refused map[string]error) error {
		for i := range loaded {
			pairs[loaded[i].ID] = pair{want: stateOf(&loaded[i], refused)}
		}
		return nil
	})
}

// readHashes adds the target's side to each pair.
func (f *fill) readHashes(ctx context.Context, pairs map[string]pair) error {
	want := make(map[string]uint64, len(pairs))
	for id, p := range pairs {
		if p.want.exists {
			want[id] = p.want.hash
		}
	}
	equal, err := f.findEqual(ctx, want)
	if err != nil {
		return err
	}
	var others []string
	for id, p := range pairs {
		if _, ok := equal[id]; ok {
			pairs[id] = pair{want: p.want, got: p.want}
		} else {
			others = append(others, id)
		}
	}
	if len(others) == 0 {
		return nil
	}
	hashes, err := f.target.Reader.Hashes(ctx, f.name, others)
	for id, hash := range hashes {
		pairs[id] = pair{want: pairs[id].want, got: state{exists: true, hash: hash}}
	}
	return err
}

// findEqual returns, by ID, documents that had the wanted hash at the target's last refresh. It may omit any of them. A document contains
// its key, so a hash identifies the document, unless two keys have the same JSON.
func (f *fill) findEqual(ctx context.Context, want map[string]uint64) (map[string]Stored, error) {
	equal := make(map[string]Stored, len(want))
	lister, ok := f.target.Reader.(HashLister)
	if !ok {
		return equal, nil
	}
	ids := make(map[uint64]string, len(want))
	for id, hash := range want {
		if _, twice := ids[hash]; twice {
			id = ""
		}
		ids[hash] = id
	}
	listed, err := lister.HashList(ctx, f.name, slices.Collect(maps.Keys(want)))
	for _, one := range listed {
		if id := ids[one.Hash]; id != "" {
			equal[id] = one
		}
	}
	return equal, err
}

// compare returns both hashes of each document, and sees every acknowledged write.
func (f *fill) compare(ctx context.Context, ids []string) (map[string]pair, error) {
	pairs := make(map[string]pair, len(ids))
	return pairs, f.load(ctx, withVersion(ids, 0), func(loaded []Document, refused map[string]error) error {
		stored, err := f.stored(ctx, idsOf(loaded))
		for i := range loaded {
			pairs[loaded[i].ID] = pair{want: stateOf(&loaded[i], refused), got: stored[loaded[i].ID]}
		}
		return err
	})
}

// stored returns the target's side of documents, and sees every acknowledged write.
func (f *fill) stored(ctx context.Context, ids []string) (map[string]state, error) {
	states := make(map[string]state, len(ids))
	if reader, ok := f.target.Reader.(VersionReader); ok {
		versions, err := reader.Versions(ctx, f.name, ids)
		for id, one := range versions {
			states[id] = state{exists: true, hash: one.Hash}
		}
		return states, err
	}
	hashes, err := f.target.Reader.Hashes(ctx, f.name, ids)
	for id, hash := range hashes {
		states[id] = state{exists: true, hash: hash}
	}
	return states, err
}

// refresh makes all acknowledged writes searchable.
func (f *fill) refresh(ctx context.Context) error {
	if target, ok := f.target.Reader.(Refresher); ok {
		return target.Refresh(ctx, f.name)
	}
	return nil
}

func idsOf(docs []Document) []string {
	ids := make([]string, len(docs))
	for i := range docs {
		ids[i] = docs[i].ID
	}
	return ids
}

// pacer limits the load that a scan puts on the database.
type pacer struct {
	share float64 // of one connection's time, above 0 and up to 1
	rate  int     // rows per second; 0: unlimited

	mu        sync.Mutex
	notBefore time.Time
}

// maxRest keeps the pause after one page below the lifetime of a search engine's scroll.
const maxRest = 5 * time.Minute

// atFullSpeed reports whether the steps follow each other without a noticeable pause.
func (p *pacer) atFullSpeed() bool { return p.share == 1 && (p.rate == 0 || p.rate >= requestedRate) }

// do calls step once the earlier steps have had their rest.
func (p *pacer) do(ctx context.Context, step func() (rows int, err error)) error {
	p.mu.Lock()
	rest := time.Until(p.notBefore)
	p.mu.Unlock()
	if !wait.For(ctx, rest) {
		return context.Cause(ctx)
	}
	began := time.Now()
	rows, err := step()
	took := time.Since(began)
	slot := time.Duration(float64(took) / p.share)
	if p.rate > 0 {
		slot = max(slot, time.Duration(rows)*time.Second/time.Duration(p.rate))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.notBefore.Before(began) {
		p.notBefore = began
	}
	p.notBefore = p.notBefore.Add(min(slot, took+maxRest))
	return err
}

// list calls each with some IDs at a time, of all documents with a version below the given one.
func (f *fill) list(ctx context.Context, below int64, each func(ids []string) error) error {
	for after := ""; ; {
		ids, next, err := f.target.Reader.List(ctx, f.name, below, after)
		if err != nil {
			return err
		}
		if err := each(ids); err != nil || next == "" {
			if reader, ok := f.target.Reader.(ListEnder); ok && next != "" {
				reader.EndList(ctx, next)
			}
			return err
		}
		after = next
	}
}
