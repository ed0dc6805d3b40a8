package capture

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// BindTablesByName gives the captured tables the IDs that their names have on another server, whose
// OIDs and publication are its own.
//
// A table that is interrupted, or is not published there, keeps its old ID. The Tracker then finds
// that its membership has ended, and records a gap as usual.
func (pb *Publisher) BindTablesByName(ctx context.Context, conn *pgx.Conn, covered []source.Coverage) ([]source.Coverage, error) {
	inv, err := readTableInventory(ctx, conn, pb.Name)
	if err != nil {
		return nil, err
	}
	if inv.publication == nil {
		return nil, MissingPublicationError(pb.Name)
	}

	for i := range covered {
		c := &covered[i]
		e := inv.byName(c.Table)
		if c.Until != "" || e != nil && !e.Published {
			continue
		}

		membership := "" // the old OID of a missing table would pass for the proof of a drop
		if e != nil {
			membership = e.Membership
		}

		// With the old key, the first definition shows whether the primary key has moved.
		if c.ID, err = encodeCapturedTableID(membership, primaryKeyOf(c.ID)); err != nil {
			return nil, err
		}
	}
	return covered, nil
}
