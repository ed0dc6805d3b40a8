package dependency

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/scratch"
)

const (
	// listTimeout limits the statement that lists the keys of a run. That statement holds a
	// snapshot, and is the work that a restart discards.
	listTimeout = time.Minute
	// maxInterruptions is how often that statement may break off before the run does without it.
	maxInterruptions = 3
	// maxPageBytes limits the keys of a page, besides maxSend.
	maxPageBytes = 1 << 20
)

// cursor says how far a run has got. It is stored.
//
// A run that resumes reads newer rows than before. It misses no document, because a lookup finds
// each document of a change at any later time: see package trace.
type cursor struct {
	// Key is the last of the listed keys that is published, in the form and order of sortKey.
	Key []byte `json:"key,omitempty"`
	// Walks is set once the keys could not be listed. After is then source.Walk.After.
	Walks bool   `json:"walks,omitempty"`
	After []byte `json:"after,omitempty"`
}

func (c *cursor) isAtStart() bool { return c.Key == nil && !c.Walks }

// sortKey appends each value's length and bytes, and then the kinds. That order needs no knowledge
// of the key's types or collations, yet keeps integers and UUIDs in the order of their index.
func sortKey(dst []byte, key []source.Value) []byte {
	for _, v := range key {
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(v.Bytes))), v.Bytes...)
	}
	for _, v := range key {
		dst = append(dst, byte(v.Kind))
	}
	return dst
}

// decodeSortKey is the inverse of sortKey. The values refer to encoded.
func decodeSortKey(encoded []byte) (key []source.Value) {
	const header = 4
	for len(encoded) > len(key) {
		end := header + int(binary.BigEndian.Uint32(encoded))
		key = append(key, source.Value{Bytes: encoded[header:end:end]})
		encoded = encoded[end:]
	}

	for i, kind := range encoded {
		key[i].Kind = source.Kind(kind)
	}
	return key
}

// runner publishes the documents of one run. It lists all keys at full speed, and then publishes
// them in sorted pages, for which it needs no database. If the listing takes too long or finds no
// disk space, it walks the store's table instead.
type runner struct {
	*worker

	set     *deferredSet
	tracked func() *trackedGenerations
	reading chan struct{} // semaphore for the statements of all runners of the pipeline
	tempDir string

	rows          []string
	cursor        cursor             // ahead of the set's while a page is unpublished
	listed        *scratch.SortedSet // nil unless the keys are listed
	interruptions int
	walkSize      *pace.Size
	page          *page         // nil once it is published
	took          time.Duration // in the database, and not charged yet
}

// page is the next documents of a run.
type page struct {
	keys [][]source.Value
	read int // the rows that count towards the rate
	last bool
}

// run returns nil once the set is finished or abandoned.
func (r *runner) run(ctx context.Context) error {
	defer r.dropListed()

	r.walkSize = pace.NewSize(maxSend)
	r.deferred.update(func() {
		r.rows = slicesx.Map(r.set.rows, func(row *deferredRow) string { return row.values })
		r.cursor = r.set.run.cursor
	})

	for {
		tracked := r.tracked()
		e, whyNot := r.deferred.dependencyOfSet(r.set, tracked)
		if e == nil {
			return r.abandonSet(ctx, r.set, tracked, whyNot)
		}

		switch done, err := r.step(ctx, e); {
		case done:
			r.deferred.finish(r.set, len(r.rows), nil)
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil:
		case r.isTransient(ctx, e, err):
			wait.For(ctx, retryAfter)
		default:
			return r.abandonSet(ctx, r.set, tracked, r.suspend(e))
		}
	}
}

// step waits briefly, or reads keys, or publishes a page.
func (r *runner) step(ctx context.Context, e *tableDependency) (done bool, _ error) {
	load := r.records.StoreLoad(&e.gen.Generation)

	var released, ready bool
	r.deferred.update(func() {
		released = r.set.isReleased()
		ready = !load.Paused && !load.Throttled && r.set.flow.mayPublish(load, released)
	})

	switch {
	case !ready:
		wait.For(ctx, pollInterval)
		return false, nil
	case r.page != nil:
		return r.publishPage(ctx, e, load, released)
	case r.cursor.Walks:
		return false, r.query(ctx, e, r.walk)
	case r.listed == nil:
		return false, r.query(ctx, e, r.list)
	}

	if err := r.readListed(); err != nil {
		return false, r.walkInstead(ctx, e, err)
	}
	return false, nil
}

// query calls read, unless another run's statement keeps running.
func (r *runner) query(ctx context.Context, e *tableDependency, read func(context.Context, *tableDependency) error) error {
	select {
	case r.reading <- struct{}{}:
		defer func() { <-r.reading }()
	case <-time.After(pollInterval):
		r.deferred.update(func() { r.deferred.expectStep(r.set, 0) })
		return nil
	}

	ctx, elapsed := source.WithStopwatch(ctx)
	err := read(ctx, e)

	took := elapsed()
	r.took += took
	e.usage.lookupTime.Add(int64(took))
	return err
}

// list sets r.listed to the keys after the cursor.
func (r *runner) list(ctx context.Context, e *tableDependency) error {
	r.listed = scratch.NewSortedSet(r.tempDir)

	var encoded []byte
	var diskErr error
	received := 0
	err := r.finder.List(ctx, e.root, e.lookup, decodeRows(r.rows), listTimeout, func(key []source.Value) error {
		received++
		if received == 1 {
			r.deferred.update(func() { r.deferred.expectStep(r.set, listTimeout) })
		}

		encoded = sortKey(encoded[:0], key)
		if bytes.Compare(encoded, r.cursor.Key) > 0 {
			diskErr = r.listed.Add(encoded)
		}
		return diskErr
	})
	if err == nil || ctx.Err() != nil {
		return err
	}

	r.dropListed()
	if received > 0 {
		r.interruptions++
	}
	if diskErr != nil || errors.Is(err, source.ErrLookupLarge) || r.interruptions >= maxInterruptions {
		return r.walkInstead(ctx, e, err)
	}
	return err
}

func (r *runner) dropListed() {
	if r.listed != nil {
		r.listed.Close()
		r.listed = nil
	}
}

// readListed sets r.page to the next listed keys.
func (r *runner) readListed() error {
	p := &page{}
	last := r.cursor.Key
	for size := 0; len(p.keys) < maxSend && size < maxPageBytes; {
		encoded, err := r.listed.Next()
		if errors.Is(err, io.EOF) {
			p.last = true
			break
		}
		if err != nil {
			return err
		}

		p.keys = append(p.keys, decodeSortKey(encoded))
		size += len(encoded)
		last = encoded
	}

	p.read = len(p.keys)
	r.page = p
	r.cursor.Key = last
	return nil
}

// walkInstead gives up listing the keys.
func (r *runner) walkInstead(ctx context.Context, e *tableDependency, why error) error {
	r.dropListed()
	if e.lookup.Scans { // it might scan for each row of the walk
		return fmt.Errorf("%w: %w", source.ErrLookupFailed, why)
	}

	r.log.InfoContext(ctx, "cannot list the documents of a changed row in one query; reading all keys of the store's table instead",
		"store", e.gen.Store, "table", e.table, "why", why)
	r.cursor.Walks = true
	return nil
}

// walk sets r.page to the affected keys among the next rows of the store's table.
func (r *runner) walk(ctx context.Context, e *tableDependency) error {
	limit := r.walkSize.Get()
	began := time.Now()
	keys, next, err := r.finder.Walk(ctx, source.Walk{
		Table:    e.root,
		Key:      e.gen.Trace.Key,
		Children: e.gen.Trace.Children,
		Lookup:   e.lookup,
		Rows:     decodeRows(r.rows),
		After:    string(r.cursor.After),
		Limit:    limit,
	})

	switch {
	case errors.Is(err, source.ErrLookupLarge):
		r.walkSize.Shrink(limit)
		return nil
	case err != nil:
		return err
	case time.Since(began) < time.Second:
		r.walkSize.Grow(limit)
	}

	isUnsent := func(key []source.Value) bool { return bytes.Compare(sortKey(nil, key), r.cursor.Key) > 0 }
	r.page = &page{keys: slicesx.Filter(keys, isUnsent), read: limit, last: next == ""}
	r.cursor.After = []byte(next)
	return nil
}

// publishPage publishes r.page, and then moves the saved cursor past it.
func (r *runner) publishPage(ctx context.Context, e *tableDependency, load StoreLoad, released bool) (done bool, _ error) {
	p := r.page
	l := &lookup{
		edge:       e,
		lane:       r.set.id.lane,
		rows:       r.rows,
		changed:    time.Now(), // see nextLookups
		publishAll: true,
		skipDelay:  r.deferred.isSuperseded(r.set), // the next run has the delay messages
		took:       r.took,
		found:      len(p.keys),
	}

	r.buf.Reset()
	r.messages = r.messages[:0]
	if err := r.publishKeys(ctx, l, p.keys); err != nil {
		return false, err
	}
	r.page = nil
	r.took = 0

	e.usage.updates.Add(uint64(l.found))
	r.deferred.recordFlow(r.set, l, p.read, released)
	if !released {
		r.deferred.charge(l, load)
	}

	if !p.last {
		r.saveCursor()
	}
	return p.last, nil
}

func (r *runner) saveCursor() {
	unsent := 0
	if r.listed != nil {
		unsent = r.listed.Len()
	}

	r.deferred.update(func() {
		r.set.run.cursor = r.cursor
		r.set.run.unsent = unsent
		r.deferred.dirty = true
	})
	r.deferred.changed.Broadcast()
}
