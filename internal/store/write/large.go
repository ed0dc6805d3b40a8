package write

import (
	"context"
	"errors"
	"runtime"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// loadPartOfAnySize is loadPart. A large document exists in several copies until it is written, so
// such documents take turns, across all stores of the process.
func (l *Loader) loadPartOfAnySize(
	ctx context.Context, part []target.Document, maxDocs *int64, use func([]target.Document, map[string]error) error,
) (done int, _ error) {
	if l.docBytes.Load() <= source.LargeRowBytes { // otherwise the next is probably large too
		done, err := l.loadPart(source.WithoutLargeRows(ctx), part, maxDocs, use)
		if !errors.Is(err, source.ErrLargeRow) {
			return done, err
		}
	}

	release, err := wait.Acquire(ctx, l.cfg.Memory.largeTurn(), nil)
	if err != nil {
		return 0, err
	}
	defer release()
	defer runtime.GC() // or the copies of two documents would add up

	return l.loadPart(ctx, slices.Clone(part[:1]), maxDocs, use)
}

// largeTurn returns the semaphore for large documents.
func (p *Pool) largeTurn() Slots {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.large == nil {
		p.large = make(Slots, 1)
	}
	return p.large
}

// estimateLargeDocument returns about the size of a large row's document, so that the
// document needs one allocation, and none if it is refused. It returns 0 for other rows.
func estimateLargeDocument(fields []source.Field) (size int) {
	for i := range fields {
		size += len(fields[i].Value.Bytes)
	}
	if size <= MaxBytes/4 {
		return 0
	}

	const punctuation = len(`{"":"\\x",}`)
	for i := range fields {
		f := &fields[i]
		size += len(f.Name) + punctuation

		switch {
		case f.Value.Kind == source.Binary: // as hex
			size += len(f.Value.Bytes)
		case f.As != source.JSON:
			size += countEscapeBytes(f.Value.Bytes)
		}
	}
	return size
}

// countEscapeBytes returns how much longer a text is in a JSON string.
func countEscapeBytes(text []byte) (n int) {
	for _, c := range text {
		switch {
		case c == '"', c == '\\', c == '\n', c == '\r', c == '\t':
			n++
		case c < ' ':
			n += len(`u0000`)
		}
	}
	return n
}
