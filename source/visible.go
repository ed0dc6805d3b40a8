package source

import "errors"

// ErrNotVisible means that the caller of IfVisible must call AwaitVisible, and then read again.
var ErrNotVisible = errors.New("the transactions may not be visible yet")

// Guard is a part of T, which is Documents or Finder.
type Guard[T any] interface {
	// Guarded returns a copy whose statements check the commits in their own round trip. Unless the
	// commits are visible, they return ErrNotVisible and no rows. ok is false if the database
	// cannot do that.
	Guarded(commits []Commit) (_ T, ok bool)
}

// IfVisible saves the round trip of AwaitVisible. read must use its argument instead of from.
func IfVisible[T Guard[T]](from T, commits []Commit, read func(T) error) error {
	if guarded, ok := from.Guarded(commits); ok {
		return read(guarded)
	}
	return ErrNotVisible
}
