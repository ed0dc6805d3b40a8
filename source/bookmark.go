package source

import "context"

// Bookmarker is a Source that can tell when a pipeline has read everything that is committed now.
type Bookmarker interface {
	// Bookmark marks the end of the log on the server that checkpoint belongs to. passed reports whether a position is behind every
	// transaction that was committed before the call. Bookmark may be called while a stream is open.
	Bookmark(ctx context.Context, checkpoint Position) (passed func(Position) bool, err error)
}
