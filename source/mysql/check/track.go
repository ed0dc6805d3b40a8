package check

import (
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

func (c *tableChecker) checkTrackedColumns(t *catalog.Table) {
	if len(c.sel.TrackedColumns(t.FullName)) == 0 {
		return
	}

	if fault := TrackingFault(c.sel, c.server.Facts, t); fault != nil {
		c.ReportTableFailure(finding.TrackedColumns, t.FullName, fault, c.withPipelineName)
	}
	c.Okf(finding.TrackedColumns, "the binlog contains the old values of the tracked columns")
}

// TrackingFault returns why the binlog does not show each change of a table's tracked columns, or
// nil.
func TrackingFault(sel source.Selector, f server.Facts, t *catalog.Table) *kafkasync.Fault {
	tracked := sel.TrackedColumns(t.FullName)
	if len(tracked) == 0 {
		return nil
	}
	if fault := source.MissingTrackedColumnsFault(sel, t.FullName, t.ColumnNames()); fault != nil {
		return fault
	}

	const untrack = "remove the column from track: in the table's rule"
	for _, obstacle := range []struct {
		applies func(*catalog.Column) bool
		why     string
		fix     faults.Fix
	}{
		{
			func(c *catalog.Column) bool { return rowImageOmits(f, t, c) },
			"binlog_row_image is " + f.Variables["binlog_row_image"],
			f.AdviceToSetVariables("then reconnect all clients, because open sessions keep the old value", "binlog_row_image = 'FULL'"),
		},
		{
			func(c *catalog.Column) bool {
				return c.DataType == "json" && f.Variables["binlog_row_value_options"] != ""
			},
			"binlog_row_value_options is " + f.Variables["binlog_row_value_options"],
			f.AdviceToSetVariables("", "binlog_row_value_options = ''"),
		},
		{isCompressed, "it is COMPRESSED", faults.Fix{Text: untrack + ", or declare it without COMPRESSED"}},
		{
			func(c *catalog.Column) bool { return omitsGeneratedColumn(f, c) },
			"MariaDB leaves generated columns out of updates and deletes",
			faults.Fix{Text: untrack + ", and track those from which it is computed"},
		},
	} {
		names := slicesx.Filter(tracked, func(name string) bool { return obstacle.applies(t.Column(name)) })
		if len(names) == 0 {
			continue
		}

		fault := obstacle.fix.ToRetryableFault(
			fmt.Sprintf("the binlog does not show each change of the tracked column %s of %s: %s", quote.Names(names), t.FullName, obstacle.why))
		fault.Risk = source.RiskOfUntracked
		return fault.WithKind(faultkind.UnloggedOldValues)
	}
	return nil
}

func isCompressed(c *catalog.Column) bool {
	return !c.IsEnumOrSet() && strings.Contains(c.Type, "COMPRESSED")
}
