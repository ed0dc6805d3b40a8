package store

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
)

// FitChecker is a Writer whose schema the user manages, so that a migration of the source or the
// target can make the two diverge.
type FitChecker interface {
	// CheckFit compares the target with the query in the config file. It changes nothing.
	CheckFit(ctx context.Context) (Fit, error)
}

// Fit is the result of a FitChecker. Both fields are nil if all is well.
type Fit struct {
	// Mismatch says why writes fail or change values. Writer.TryWrite fails for the same reason.
	Mismatch *kafkasync.Fault
	// Hazard says how the target can harm the application, although writes work.
	Hazard *kafkasync.Fault
}

// ErrQueryColumns marks an error of a target that the query or the source database has caused.
var ErrQueryColumns = errors.New("reading the columns of the query")
