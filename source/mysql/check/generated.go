package check

import (
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

// checkGeneratedColumns reports the generated columns among those that a table's rule needs.
// MariaDB 11.8.9 omits them from updates and deletes, stored or virtual, even with full row images.
func (c *tableChecker) checkGeneratedColumns(t *catalog.Table, wanted []string) {
	if !c.dialer.MariaDB || !c.server.VersionAtLeast(11, 8) {
		return
	}

	generated := slicesx.Filter(wanted, func(name string) bool {
		column := t.Column(name)
		return column != nil && column.Expression != "" && !strings.HasPrefix(column.Expression, "ROW ") // of system versioning
	})

	const what = "MariaDB %s leaves the generated column %s of %s out of updates and deletes in the binlog"
	const fix = "in the table's rule, use the columns from which it is computed instead"
	version, _, _ := strings.Cut(c.server.Version, "-")

	key := common(generated, c.sel.Key(t.FullName, t.Key()))
	touches := common(generated, c.sel.ColumnsReferencingParents(t.FullName))
	switch {
	case len(key) > 0:
		c.Errorf(finding.RowImage, "a change without its key cannot be published, so it either causes the whole table to be resent or stops the pipeline",
			fix, what, version, strings.Join(key, ", "), findings.Table(t.FullName))
	case len(touches) > 0:
		c.Errorf(finding.RowImage, "kafkasync cannot identify the related rows (touches: in the rule), and resends their whole tables instead",
			fix, what, version, strings.Join(touches, ", "), findings.Table(t.FullName))
	case len(generated) > 0:
		c.Warnf(finding.RowImage, "the messages of updates and deletes lack the column",
			fix+", or let consumers load the row", what, version, strings.Join(generated, ", "), findings.Table(t.FullName))
	}
}
