package query

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

// tableVersion returns a text that changes with a table's columns and unique indexes.
func (c *documentConn) tableVersion(ctx context.Context, table string) (string, error) {
	where := catalog.Where(table)
	rows, err := c.session.QueryStrings(ctx, "reading the definition of "+table,
		"SELECT HEX(COLUMN_NAME), HEX(COLUMN_TYPE), HEX(EXTRA), HEX(IS_NULLABLE) FROM information_schema.COLUMNS"+where+
			" UNION ALL SELECT HEX(COLUMN_NAME), HEX(INDEX_NAME), HEX(SEQ_IN_INDEX), HEX(SUB_PART) FROM information_schema.STATISTICS"+where+" AND NON_UNIQUE = 0")

	slices.SortFunc(rows, slices.Compare)
	return fmt.Sprint(rows), err
}

// Renew implements documents.Statement, in two round trips, or three on MariaDB. Each run has a new
// plan anyway.
func (s *documentStatement) Renew(ctx context.Context) error {
	version, err := s.c.tableVersion(ctx, s.spec.Table)
	if err != nil {
		return err
	}

	columns, err := s.resultColumns(ctx, s.text.SQL)
	if err != nil {
		return s.classifyError(err)
	}

	if version != s.tableVersion || !slices.EqualFunc(columns, s.bare, func(a, b mysql.Field) bool { return bytes.Equal(a.Data, b.Data) }) {
		return documents.ErrOutdated
	}

	s.fields = nil
	return s.classifyError(s.detectFormats(ctx))
}
