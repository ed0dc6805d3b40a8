package catalog

import (
	"context"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// LoadCascades reads SHOW CREATE TABLE, because information_schema shows a foreign key only to a
// user who may change the table.
func (t *Table) LoadCascades(ctx context.Context, c *server.Session) error {
	shown, err := server.QueryRow[struct{ Table, SQL string }](ctx, c, "reading the foreign keys of "+t.FullName,
		"SHOW CREATE TABLE "+t.QuotedName)
	if server.IsMissingPrivilege(err) {
		t.ColumnGrantsOnly = true
		return nil
	}
	if err != nil || !strings.Contains(shown.SQL, "REFERENCES") { // which spares most tables the lexer
		return err
	}

	var keys []ddl.ForeignKey
	schema, _ := source.SplitName(t.FullName)
	keys, t.UnparsedKeys = ddl.ParseForeignKeys(shown.SQL, schema)

	for _, key := range keys {
		if c.Server.LowerCaseNames {
			key.Parent = strings.ToLower(key.Parent)
		}
		if len(key.Actions) > 0 {
			t.Cascades = append(t.Cascades, key)
		}
	}
	return nil
}
