package e2e_test

import (
	"fmt"
	"slices"
)

// withCascades returns the kinds for a pipeline that follows cascades.
func withCascades(kinds []migrationKind) []migrationKind {
	kinds = slices.Clone(kinds)

	// After an outage, nothing tells whether the dropped constraint was a foreign key.
	drops := slices.IndexFunc(kinds, func(k migrationKind) bool { return k.name == "add and drop a constraint" })
	kinds[drops].resend = allowed

	return append(kinds,
		migrationKind{
			name:       "delete through a foreign key",
			fits:       when(isPlain),
			resend:     allowed,
			statements: cascade("DELETE FROM %s WHERE id = 0"),
		},
		migrationKind{
			name:       "delete after a key change",
			fits:       when(isPlain),
			resend:     allowed,
			statements: cascade("UPDATE %s SET id = id + 10; DELETE FROM %[1]s WHERE id = 11"),
		},
	)
}

// cascade gives a table's oldest rows a parent for a while. The format gets the parent's name, and
// deletes a third of those rows. As in the other kinds, new rows make up for them, because the
// sweep of a table that has shrunk to half waits for an operator.
func cascade(format string) func(*tableModel) []string {
	return func(m *tableModel) []string {
		parent := m.fresh("parent")
		column := m.fresh("parent_id")
		key := m.fresh("fk")

		return []string{
			m.fill(m.name, m.parts[0]),
			fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY); INSERT INTO %[1]s VALUES (0), (1), (2)", parent),
			m.alter("ADD %s int", column),
			m.alter("ADD CONSTRAINT %s FOREIGN KEY (%s) REFERENCES %s (id) ON DELETE CASCADE ON UPDATE CASCADE",
				key, column, parent),
			fmt.Sprintf("UPDATE %s SET %s = code %% 3 ORDER BY code LIMIT %d", m.name, column, 3*rowsPerPart),
			fmt.Sprintf(format, parent),
			m.alter("DROP FOREIGN KEY %s", key),
			m.alter("DROP %s", column),
			"DROP TABLE " + parent,
		}
	}
}
