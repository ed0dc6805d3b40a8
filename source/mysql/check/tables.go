package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// tableChecker checks the tables against the rules of the config file.
type tableChecker struct {
	*report

	sel    source.Selector
	server checkedServer

	tables   []*catalog.Table // all tables visible to the user
	captured []*catalog.Table
	// transactionalEngines are the storage engines of the server that support transactions.
	transactionalEngines []string
}

func (c *tableChecker) load(ctx context.Context, conn *server.Session) (err error) {
	if c.tables, c.captured, err = catalog.List(ctx, conn, c.sel); err != nil {
		return err
	}

	c.transactionalEngines, err = server.Query[string](ctx, conn, "inspecting the tables",
		"SELECT ENGINE FROM information_schema.ENGINES WHERE TRANSACTIONS = 'YES'")
	return err
}

// checkTableRules matches the rules against the tables that are visible to the user.
func (c *tableChecker) checkTableRules() {
	var all, left []string
	for _, t := range c.tables {
		if t.IsBaseTable() {
			all = append(all, t.FullName)
			if !c.sel.Captures(t.FullName) {
				left = append(left, t.FullName)
			}
		}
	}

	for _, name := range c.sel.MissingNamedTables(all) {
		c.reportUnmatchedRule(name, all)
	}

	switch {
	case len(c.captured) > 0:
		c.Okf(finding.CapturedTables, "%s captured", human.PluralizeWithoutCommas(len(c.captured), "table"))
	case len(c.tables) == 0:
		c.ErrorWithSQLFixf(finding.CapturedTables, "nothing is published until a table matches a rule",
			adviceToGrantSelect(c.sel, c.server.User), "no table is visible to user %s: "+
				"either no table exists, or the user lacks the privilege SELECT", c.server.User)
	case !c.HasProblem(finding.CapturedTables, finding.TableEngine): // these findings would have the same cause
		fix := adviceToGrantSelect(c.sel, c.server.User)
		fix.Text = "correct tables[].match in the config file, create the tables, or grant access to them:\n" + fix.Text
		c.ErrorWithSQLFixf(finding.CapturedTables, "nothing is published until a table matches a rule", fix,
			"no rule matches any table that is visible to user %s", c.server.User)
	}

	if len(left) > 0 {
		c.Okf(finding.UncapturedTables, "not captured: %s", findings.JoinNames(left))
	}
}

// reportUnmatchedRule reports why a table cannot be captured, although a rule names it explicitly.
func (c *tableChecker) reportUnmatchedRule(name string, all []string) {
	const why = "the rule would never publish anything"

	if i := slices.IndexFunc(c.tables, func(t *catalog.Table) bool { return t.FullName == name }); i >= 0 {
		c.Errorf(finding.TableEngine, "the binlog contains changes of base tables only",
			"capture the underlying tables instead, "+
				"or remove the rule from the config file", "%s is a %s", findings.Table(name), strings.ToLower(c.tables[i].Kind))
		return
	}

	schema, table := source.SplitName(name)
	fix := faults.SQLFix(server.GrantSelectSQL(schema, table, c.server.User), " -- if the table does not exist, create it, or remove the rule from the config file")
	if misspelled := findings.MissingTableAdvice(name, all, ""); misspelled != "" {
		fix = faults.Fix{Text: step.Prose(misspelled)}
	}

	c.ErrorWithSQLFixf(finding.CapturedTables, why, fix,
		"there is no table %s, or user %s has no privileges on it", name, c.server.User)
}

// checkTables checks that each captured table fits its rule, and looks for changes to the table
// that the binlog would lack.
func (c *tableChecker) checkTables() {
	for _, t := range c.captured {
		switch {
		case strings.EqualFold(t.Engine, "MEMORY"):
			c.Warnf(finding.TableEngine,
				"a server restart empties the table, and the binlog records that only when the table is next used",
				fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB;", t.QuotedName), "%s is kept in memory (ENGINE=%s)", findings.Table(t.FullName), t.Engine)
		case t.Engine != "" && !slices.ContainsFunc(c.transactionalEngines, func(e string) bool { return strings.EqualFold(e, t.Engine) }):
			c.Warnf(finding.TableEngine,
				"the engine is not transactional: if a statement fails partway, its changes are not rolled back, and are published",
				fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB;", t.QuotedName), "%s uses the engine %s", findings.Table(t.FullName), t.Engine)
		}

		if t.Kind == "SYSTEM VERSIONED" {
			c.Warnf(finding.SystemVersioning,
				"each change also sends an insert message (op=c) for the history row, and a delete arrives as an update (op=u)",
				"have consumers load rows by id (see docs/guides/consuming.md); or set skip: true in a rule for the table", "%s is system-versioned", findings.Table(t.FullName))
		}

		if t.Partitioned {
			c.Hintf(finding.PartitionedTable,
				"TRUNCATE PARTITION, DROP PARTITION and EXCHANGE PARTITION write no row events to the binlog, "+
					"so they produce no messages. Each such statement is recorded as a gap (missed changes)", "", "%s is partitioned", findings.Table(t.FullName))
		}

		if t.ColumnGrantsOnly && !c.server.VariableIs("binlog_row_metadata", "FULL") {
			c.WarnWithSQLFixf(finding.MySQLPrivileges,
				"the binlog does not include column names, so kafkasync reads them from the table definition. "+
					"The table is skipped unless the user has privileges on all of its columns",
				faults.SQLFix(t.GrantSelectSQL(c.server.User), ""),
				"user %s has only column-level privileges on %s", c.server.User, findings.Table(t.FullName))
		}

		c.checkColumns(t)
		c.checkTrackedColumns(t)
	}

	c.Okf(finding.TableEngine, "the tables are transactional")
	c.Okf(finding.RuleColumns, "the tables have the columns that the rules require")
	c.Okf(finding.NullableKey, "the key columns are NOT NULL, and no primary key uses a column prefix")
	if c.dialer.MariaDB {
		c.Okf(finding.CompressedColumns, "the columns that the rules require can be read")
	}
}

func (c *tableChecker) checkColumns(t *catalog.Table) {
	wanted, err := c.sel.WantedColumns(t.FullName, t.ColumnNames(), t.Key())
	if err != nil {
		c.reportRuleError(t, err)
		return
	}

	for _, name := range wanted {
		c.checkColumnDecodable(t, t.Column(name))
	}

	for _, name := range c.sel.Key(t.FullName, t.Key()) {
		if column := t.Column(name); column != nil {
			c.checkKeyColumn(t, column)
		}
	}
}

// reportRuleError reports why a rule cannot be applied to its table.
func (c *tableChecker) reportRuleError(t *catalog.Table, err error) {
	cause, isFault := errors.AsType[*kafkasync.Fault](err)
	keyless := capture.MissingKeyFault(c.sel, t.FullName, source.Definition{Columns: t.ColumnNames(), PrimaryKey: t.Key()})

	switch {
	case t.ColumnGrantsOnly:
		cause = t.HiddenColumnsFault(c.server.User)
	case keyless != nil:
		cause = keyless
	case !isFault:
		cause = &kafkasync.Fault{What: err.Error()}
	}

	correctRule := fmt.Sprintf("correct the rule for %s; its columns are %s", quote.Name(t.FullName), quote.Names(t.ColumnNames()))
	c.ReportTableFailure(finding.RuleColumns, t.FullName, &kafkasync.Fault{
		Kind:  cause.Kind,
		What:  cause.What,
		Risk:  c.consequenceOfUnpublishableTable(t, keyless == nil),
		Fix:   cmp.Or(cause.Fix, correctRule),
		Steps: cause.Steps,
	}, c.withPipelineName)
}

// consequenceOfUnpublishableTable describes what happens to a table that cannot be published.
// FixableInConfig means that a corrected rule could publish it.
func (c *tableChecker) consequenceOfUnpublishableTable(t *catalog.Table, fixableInConfig bool) string {
	if fixableInConfig && slices.Contains(c.sel.MissingNamedTables(nil), t.FullName) {
		return "the pipeline stops at the next change to the table"
	}
	return "the table is skipped: its changes are not published"
}

// checkColumnDecodable checks that the values of a column can be decoded from the binlog.
func (c *tableChecker) checkColumnDecodable(t *catalog.Table, column *catalog.Column) {
	if column != nil && isCompressed(column) {
		c.Errorf(finding.CompressedColumns, c.consequenceOfUnpublishableTable(t, true),
			fmt.Sprintf("ALTER TABLE %s MODIFY %s %s; -- or remove the column from key: and payload: in the rule",
				t.QuotedName, server.QuoteName(column.Name), strings.TrimSpace(stripCompressedComment(column.Type))),
			"column %q of %s is COMPRESSED, so kafkasync cannot read its values from the binlog", column.Name, findings.Table(t.FullName))
	}
}

// stripCompressedComment strips the COMPRESSED comment from a MariaDB column type.
func stripCompressedComment(columnType string) string {
	before, rest, found := strings.Cut(columnType, "/*")
	_, after, ended := strings.Cut(rest, "*/")
	if !found || !ended {
		return columnType
	}

	return strings.TrimSpace(before) + after
}

// checkKeyColumn checks that a key column is NOT NULL. Its fix and those of checkKeyEquality have
// no statement, because the server refuses to modify many of the columns that foreign keys use.
func (c *tableChecker) checkKeyColumn(t *catalog.Table, column *catalog.Column) {
	if column.Nullable {
		c.Errorf(finding.NullableKey, "a row without a key cannot be published",
			"list other columns under key in the table's rule, or declare the column NOT NULL",
			"the key column %q of %s may be NULL", column.Name, findings.Table(t.FullName))
	}

	if t.Key() != nil && slices.ContainsFunc(t.Indexes[0].Parts, func(p catalog.IndexPart) bool { return p.Prefix && p.Column == column.Name }) {
		c.Hintf(finding.NullableKey, "the Kafka message key contains the whole column value, not just the prefix", "",
			"the primary key of %s contains only a prefix of column %q", findings.Table(t.FullName), column.Name)
	}
}

// checkKeyEquality checks that values that are equal in the database produce equal message keys.
func (c *tableChecker) checkKeyEquality() {
	for _, t := range c.captured {
		if c.sel.IsUnpublishedTable(t.FullName) { // no consumer sees the key
			continue
		}

		for _, name := range c.sel.Key(t.FullName, t.Key()) {
			switch column := t.Column(name); {
			case column == nil: // T03 reports it
			case column.DataType == "float":
				c.Warnf(finding.KeyEquality,
					"a FLOAT does not exactly equal the decimal value in the message, so a consumer that queries by that value finds no row",
					"have consumers cast the value to FLOAT, or make the column a DOUBLE or a DECIMAL",
					"the key column %q of %s is a float", name, findings.Table(t.FullName))
			case !column.IsEnumOrSet() && column.IsCaseInsensitive(): // labels keep the spelling of the definition
				c.Warnf(finding.KeyEquality,
					"'A' and 'a' are the same key in the database, but different keys in Kafka. "+
						"After an update that changes only the case, a consumer that loads the old key still finds the row, and keeps both",
					"no action is needed if the case of a key never changes, as with UUIDs; otherwise have consumers compare keys case-insensitively",
					"the key column %q of %s has a collation that is case-insensitive", name, findings.Table(t.FullName))
			}
		}
	}

	c.Okf(finding.KeyEquality, "key values that the database treats as equal produce the same Kafka message key")
}

// checkRowImages checks that the row images of updates and deletes contain the columns that the
// rules need.
func (c *tableChecker) checkRowImages() {
	image := c.server.Variables["binlog_row_image"]
	partial := c.server.Variables["binlog_row_value_options"] != ""
	full := c.server.AdviceToSetVariables("", "binlog_row_image = 'FULL'")

	for _, t := range c.captured {
		wanted, err := c.sel.WantedColumns(t.FullName, t.ColumnNames(), t.Key())
		if err != nil {
			continue // check T03 reports this error
		}

		c.checkGeneratedColumns(t, wanted)

		key := c.sel.Key(t.FullName, t.Key())
		touches := c.sel.ColumnsReferencingParents(t.FullName)
		var lacks, json []string
		for _, name := range wanted {
			column := t.Column(name)
			if column == nil {
				continue
			}
			if column.DataType == "json" {
				json = append(json, name)
			}
			if rowImageOmits(c.server.Facts, t, column) {
				lacks = append(lacks, name)
			}
		}

		lost := common(lacks, key)
		unknown := common(lacks, touches)
		if len(unknown) > 0 {
			c.ErrorWithSQLFixf(finding.RowImage,
				"when a row is updated or deleted, kafkasync cannot identify its related rows, "+
					"and resends all rows of the related tables instead",
				full, "binlog_row_image is %s: the binlog does not contain column %s of %s, "+
					"which is used under touches: in the table's rule", image, strings.Join(unknown, ", "), findings.Table(t.FullName))
		}

		lacks = slices.DeleteFunc(lacks, func(name string) bool { return slices.Contains(unknown, name) && !slices.Contains(key, name) })
		lacks = c.warnOfMissingOldValues(t, lacks, full)
		switch {
		case len(lost) > 0:
			c.ErrorWithSQLFixf(finding.RowImage, "a change without the key column cannot be published, "+
				"so it either causes the whole table to be resent or stops the pipeline", full, "binlog_row_image "+
				"is %s: the binlog does not contain key column %s of %s", image, strings.Join(lost, ", "), findings.Table(t.FullName))
		case len(lacks) > 0:
			c.WarnWithSQLFixf(finding.RowImage,
				"the column is missing from the message payload of deletes, and of updates that do not change the column", full,
				"binlog_row_image is %s: the binlog does not always contain column %s of %s", image, strings.Join(lacks, ", "), findings.Table(t.FullName))
		}

		ignored := slices.DeleteFunc(c.sel.IgnoredColumns(t.FullName, t.Key()), func(name string) bool { return t.Column(name) == nil })
		if len(ignored) > 0 && (strings.EqualFold(image, "MINIMAL") || strings.EqualFold(image, "NOBLOB")) {
			c.WarnWithSQLFixf(finding.RowImage,
				"the rule's ignore list has no effect: updates that change only these columns are still published", full,
				"binlog_row_image is %s: the binlog does not show whether an update of %s changed "+
					"only the ignored columns (%s)", image, findings.Table(t.FullName), strings.Join(ignored, ", "))
		}

		if partial && len(json) > 0 {
			c.Errorf(finding.PartialJSON,
				"a partial JSON update cannot be decoded, so it either causes the whole table to be resent or stops the pipeline",
				c.server.AdviceToSetVariables("", "binlog_row_value_options = ''").Text.String(), "the "+
					"binlog contains only partial updates of column %s of %s: binlog_row_value_options is %s",
				strings.Join(json, ", "), findings.Table(t.FullName), c.server.Variables["binlog_row_value_options"])
		}
	}

	c.Okf(finding.RowImage, "the binlog contains the columns that the rules require")
	c.Okf(finding.PartialJSON, "the binlog contains whole column values, not partial JSON updates")
}

// rowImageOmits reports whether binlog_row_image can leave a column out of a row.
func rowImageOmits(f server.Facts, t *catalog.Table, column *catalog.Column) bool {
	const variable = "binlog_row_image"
	return !slices.Contains(t.Key(), column.Name) && (f.VariableIs(variable, "MINIMAL") || f.VariableIs(variable, "NOBLOB") && column.IsBlob())
}

// warnOfMissingOldValues warns if the binlog omits the old value of a column that a table rule
// watches for changes (`touches[].changed`). It takes the columns that the binlog omits, and
// returns those that it did not warn about.
func (c *tableChecker) warnOfMissingOldValues(t *catalog.Table, omitted []string, fix faults.Fix) []string {
	compared := common(c.sel.ColumnsNeedingOldValue(t.FullName), omitted)
	if len(compared) > 0 {
		c.WarnWithSQLFixf(finding.RowImage,
			"each update that writes the column resends the related rows (touches: in the rule), even if the value is unchanged. "+
				"The column may also be missing from the payload", fix,
			"binlog_row_image is %s: the binlog does not contain the old value of column %s of %s, "+
				"which is listed under changed: in the table's rule", c.server.Variables["binlog_row_image"], strings.Join(compared, ", "), findings.Table(t.FullName))
	}

	return slices.DeleteFunc(omitted, func(name string) bool { return slices.Contains(compared, name) })
}

// common returns those of the names that are also in others.
func common(names, others []string) []string {
	return slicesx.Filter(names, func(name string) bool { return slices.Contains(others, name) })
}
