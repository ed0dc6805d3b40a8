package catalog

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// RulesOutCascades reports whether a table whose definition the user may not see is known to have
// no foreign key with an action. MySQL lists the foreign keys of each table that it lists, even for
// a user with privileges on single columns. MariaDB hides them.
func RulesOutCascades(ctx context.Context, c *server.Session, table string) (bool, error) {
	if c.MariaDB {
		return false, nil
	}

	schema, name := source.SplitName(table)
	listed, err := server.Query[struct{ Cascades int }](ctx, c, "looking for the foreign keys of "+table,
		fmt.Sprintf(`SELECT (SELECT COUNT(*) FROM information_schema.REFERENTIAL_CONSTRAINTS
			WHERE CONSTRAINT_SCHEMA = %s AND TABLE_NAME = %s
			AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION')))
		FROM information_schema.TABLES`, server.QuoteText(schema), server.QuoteText(name))+Where(table))

	return len(listed) == 1 && listed[0].Cascades == 0, err
}
