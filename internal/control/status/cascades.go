package status

import (
	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/source"
)

// cascadesOf returns how a source follows cascades, and what hinders it. It returns nil if the
// source follows none.
func cascadesOf(db source.Server) (*api.Cascades, []kafkasync.Fault) {
	c, follows := source.CascadesOf(db)
	if !follows {
		return nil, nil
	}

	return &api.Cascades{
		Followed:          c.Followed,
		Missed:            c.Missed,
		RowsRead:          c.RowsRead,
		Views:             c.Views,
		OldestViewSeconds: c.OldestView.Seconds(),
	}, c.Problems
}
