package query

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// missingGrantsFault returns a Fault with a GRANT for each table of a query that the user may not
// read; nil if there is none. The catalog hides those tables, so their names come from the SQL.
func (c *traceCatalog) missingGrantsFault(ctx context.Context, q source.Query) error {
	schema, name := source.SplitName(q.Table)
	tokens, _ := sqltree.Lex(q.SQL, c.dialect.Syntax)

	user := c.session.Server.User
	refusal := &source.DeniedError{}
	var grants []string
	for _, path := range slices.Concat([][]string{{name}}, sqltree.TableNames(tokens)) {
		schema, name := qualify(schema, path)
		if slices.Contains(refusal.Tables, source.FullName(schema, name)) {
			continue
		}
		refusal.Tables = append(refusal.Tables, source.FullName(schema, name))

		_, err := c.session.QueryStrings(ctx, tracing, "SELECT * FROM "+server.QuoteTable(schema, name)+" LIMIT 0")
		if serverErr, ok := errors.AsType[*mysql.MyError](err); ok && (server.IsMissingPrivilege(err) || serverErr.Code == mysql.ER_COLUMNACCESS_DENIED_ERROR) {
			refusal.Err = cmp.Or(refusal.Err, error(serverMessage{serverErr}))
			grants = append(grants, server.GrantSelectSQL(schema, name, user))
		}
	}

	if len(grants) == 0 {
		return nil
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		Err:   refusal,
		SQL:   strings.Join(grants, "\n"),
		What:  "user " + user + " is not allowed to run the query, or a table of the query does not exist",
	}).WithFix(step.SQL(strings.Join(grants, "\n")))
}
