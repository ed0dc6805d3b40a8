package source

import (
	"context"
	"errors"
)

// ErrNotVisible means that the caller of IfVisible must call AwaitVisible, and then read again.
var ErrNotVisible = errors.New("the transactions may not be visible yet")

// Guard is an optional interface of Documents and Finder.
type Guard interface {
	// Guard returns a context under which each statement checks the commits in its own round trip.
	// Unless they are visible, it returns ErrNotVisible and no rows. ok is false if the database
	// cannot do that.
	Guard(ctx context.Context, commits []Commit) (_ context.Context, ok bool)
}

// IfVisible saves the round trip of AwaitVisible. read may use only from, a Documents or a Finder.
func IfVisible(ctx context.Context, from any, commits []Commit, read func(context.Context) error) error {
	if g, ok := from.(Guard); ok {
		if guarded, ok := g.Guard(ctx, commits); ok {
			return read(guarded)
		}
	}
	return ErrNotVisible
}
