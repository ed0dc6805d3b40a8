package check

import (
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// checkGeneratedColumns reports the generated columns among those that a table's rule needs.
func (c *tableChecker) checkGeneratedColumns(t *catalog.Table, wanted []string) {
	generated := slicesx.Filter(wanted, func(name string) bool {
		column := t.Column(name)
		return column != nil && omitsGeneratedColumn(c.server.Facts, column)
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

// omitsGeneratedColumn reports whether updates and deletes lack a column because it is generated.
// MariaDB 11.8.9 omits such columns, stored or virtual, even with full row images.
func omitsGeneratedColumn(f server.Facts, c *catalog.Column) bool {
	isGenerated := c.Expression != "" && !strings.HasPrefix(c.Expression, "ROW ") // of system versioning
	return isGenerated && strings.Contains(f.Version, "MariaDB") && f.VersionAtLeast(11, 8)
}
