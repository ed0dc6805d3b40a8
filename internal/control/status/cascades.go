package status

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/source"
)

// cascadesOf returns how a source follows cascades. It returns nil if the source follows none.
func cascadesOf(db source.Server) *api.Cascades {
	c, follows := source.CascadesOf(db)
	if !follows {
		return nil
	}

	return &api.Cascades{
		Followed:          c.Followed,
		Missed:            c.Missed,
		RowsRead:          c.RowsRead,
		Views:             c.Views,
		OldestViewSeconds: c.OldestView.Seconds(),
	}
}

// addCascades adds how a pipeline follows cascades, and what hinders it. Nobody needs to act on
// that, unless the config asks for following.
func addCascades(shown *api.Pipeline, db source.Server) {
	shown.Cascades = cascadesOf(db)

	c, _ := source.CascadesOf(db)
	if c.Insists {
		shown.Warnings = slices.Concat(shown.Warnings, c.Problems)
		return
	}

	for _, p := range c.Problems {
		shown.Notes = append(slices.Clip(shown.Notes), p.Summary()+"; to follow them: "+p.Fix)
	}
}
