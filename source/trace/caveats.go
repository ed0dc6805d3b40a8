package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// caveats is what the names in a query do not tell about its result: see source.Trace.
type caveats struct {
	volatile, clocks, opaque, indirect []string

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

// noteIfClock records that a reason is about the current time, if its SQL expression is.
func (c *caveats) noteIfClock(expression, reason string) {
	clocks := []string{
		"now()", "statement_timestamp()", "transaction_timestamp()", "clock_timestamp()", "age()",
		"curdate()", "curtime()", "sysdate()", "unix_timestamp()",
		"CURRENT_DATE", "CURRENT_TIME", "CURRENT_TIMESTAMP", "LOCALTIME", "LOCALTIMESTAMP",
		"UTC_DATE", "UTC_TIME", "UTC_TIMESTAMP",
	}
	if slices.Contains(clocks, expression) {
		c.clocks = slicesx.AppendNew(c.clocks, reason)
	}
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
