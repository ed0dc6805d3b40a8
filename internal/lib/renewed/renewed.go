// Package renewed reads files that are replaced while the program runs, such as certificates.
package renewed

import "sync"

// FileCache caches the last successfully read content of a set of files. It is safe for concurrent
// use.
type FileCache[T any] struct {
	read func() (T, error)
	warn func(error)

	mu     sync.Mutex
	last   T
	failed bool // warn has been called since the last successful read
}

// New returns a cache that starts with the content initial, and calls read to reload the files. If
// read fails several times in a row, warn receives only the first error.
func New[T any](initial T, read func() (T, error), warn func(error)) *FileCache[T] {
	return &FileCache[T]{read: read, warn: warn, last: initial}
}

// Reload rereads the files and returns their content. If that fails, as in the middle of a renewal,
// it returns the previous content.
func (f *FileCache[T]) Reload() T {
	f.mu.Lock()
	defer f.mu.Unlock()

	now, err := f.read()
	switch {
	case err == nil:
		f.last = now
		f.failed = false
	case !f.failed:
		f.failed = true
		f.warn(err)
	}
	return f.last
}
