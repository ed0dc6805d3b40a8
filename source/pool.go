package source

import (
	"context"
	"errors"
)

// Pool is the part of a Loader that limits the load on the database.
type Pool interface {
	// SetMaxConns sets the number of connections to each server, which is at least 2. It must be
	// called before the Loader is used.
	SetMaxConns(n int)
	// QueryValue runs one read-only statement on the primary, and returns the first column of its
	// first row as text; "" for NULL or no row.
	QueryValue(ctx context.Context, sql string) (string, error)
}

// ErrReplicaBehind means that a read replica follows the primary, but has not caught up in time.
var ErrReplicaBehind = errors.New("the replica is too far behind the primary")

// ReplicaBehindError is ErrReplicaBehind with the position that the replica has reached.
type ReplicaBehindError struct{ At Position }

func (ReplicaBehindError) Error() string { return ErrReplicaBehind.Error() }

// Unwrap returns ErrReplicaBehind.
func (ReplicaBehindError) Unwrap() error { return ErrReplicaBehind }
