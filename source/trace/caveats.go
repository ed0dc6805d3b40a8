package trace

import (
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// caveats is what the names in a query do not tell about its result: see source.Trace.
type caveats struct {
	volatile, opaque, indirect []string

	openViews int // how many views are being bound
}

func (c *caveats) markQueryVolatile(reason string) {
	c.volatile = slicesx.AppendNew(c.volatile, reason)
}

// markQueryOpaque is markQueryVolatile for a query that may read unknown tables.
func (c *caveats) markQueryOpaque(reason string) {
	c.markQueryVolatile(reason)
	c.opaque = slicesx.AppendNew(c.opaque, reason)
}

// addIndirectSchemas notes the schemas that a reference to r reaches without naming them.
func (c *caveats) addIndirectSchemas(r *Relation) {
	schemas := append([]string{r.Schema}, r.PartitionSchemas...)
	for _, child := range r.Children {
		schemas = append(schemas, child.Schema)
	}

	for _, schema := range schemas {
		if schema != r.Schema || c.openViews > 0 {
			c.indirect = slicesx.AppendNew(c.indirect, schema)
		}
	}
}
