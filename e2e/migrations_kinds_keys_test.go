package e2e_test

import (
	"fmt"
	"slices"
	"strings"
)

func keyedByCode(m *tableModel) bool       { return m.rule.codeKey != "" }
func keyedByPrimaryKey(m *tableModel) bool { return m.rule.codeKey == "" }

// mayRenameID reports whether the rule would still be valid.
func mayRenameID(m *tableModel) bool { return !m.rule.namesID }

func hasID(ids ...*idType) tableTest {
	return func(m *tableModel) bool { return slices.Contains(ids, m.id) }
}

// keyKinds change the primary key, or its column id.
func keyKinds() []migrationKind {
	return []migrationKind{
		{name: "replace the key by itself", statements: oneStatement(replaceKey)},
		{name: "lengthen a key", fits: when(hasID(textID)), statements: retypeID(longID)},
		{
			name:       "int key to bigint",
			fits:       when(onMySQL, hasID(intID)),
			statements: retypeID(bigintID),
		},
		{
			name:       "move a key that no message has",
			fits:       when(keyedByCode),
			statements: oneStatement(moveKey),
		},

		{
			name:   "rename the key and back",
			fits:   when(mayRenameID),
			resend: allowed,
			statements: func(m *tableModel) []string {
				aside := m.fresh("aside")
				return []string{m.alter("RENAME COLUMN id TO %s", aside), m.alter("RENAME COLUMN %s TO id", aside)}
			},
		},

		{
			name:       "move the key",
			fits:       when(keyedByPrimaryKey, mayRenameID),
			resend:     needed,
			statements: oneStatement(moveKey),
		},
		{
			name:       "move the key within the payload",
			fits:       when(func(m *tableModel) bool { return m.rule.namesID }),
			resend:     needed,
			statements: oneStatement(moveKey),
		},
		{
			name:       "int key to bigint by a rewrite",
			fits:       when(onPostgres, hasID(intID)),
			resend:     needed,
			statements: retypeID(bigintID),
		},
		{
			name:       "int key to text",
			fits:       when(hasID(intID)),
			resend:     needed,
			noWrites:   true,
			statements: retypeID(textID),
		},
		{
			name:       "give a key more decimals",
			fits:       when(keyedByPrimaryKey, hasID(decimalID)),
			resend:     needed,
			statements: retypeID(centsID),
		},
		{
			name:       "give a key a time zone",
			fits:       when(hasID(localTimeID)),
			resend:     needed,
			statements: retypeID(utcTimeID),
		},
		{
			name:   "renumber the key",
			fits:   when(onPostgres, hasID(bigintID)),
			resend: needed,
			statements: oneStatement(func(m *tableModel) string {
				return m.alter("ALTER id TYPE bigint USING id + 1000000")
			}),
		},

		{
			name:     "replace the key by a new column",
			fits:     when(mayRenameID),
			resend:   needed,
			noWrites: true,
			statements: func(m *tableModel) []string {
				successor, statements := addNextID(m)

				m.key[0] = successor
				statements = append(statements, replaceKey(m)+", DROP COLUMN id")

				m.key[0] = "id"
				return append(statements, m.alter("RENAME COLUMN %s TO id", successor))
			},
		},
		{
			name:     "give the key's name to a new column",
			fits:     when(mayRenameID),
			resend:   needed,
			noWrites: true,
			statements: func(m *tableModel) []string {
				successor, statements := addNextID(m)
				former := m.fresh("former")

				return append(statements,
					m.alter("RENAME COLUMN id TO %s", former),
					m.alter("RENAME COLUMN %s TO id", successor),
					replaceKey(m),
					m.alter("DROP COLUMN %s", former))
			},
		},
	}
}

func retypeID(id *idType) func(*tableModel) []string {
	return oneStatement(func(m *tableModel) string {
		m.setID(id)
		return m.retype("id", m.columns["id"].sqlType)
	})
}

// replaceKey gives the table the model's primary key. With two statements, Postgres would reject
// the updates in between.
func replaceKey(m *tableModel) string {
	drop := m.either("CONSTRAINT "+m.constraint, "PRIMARY KEY")
	m.constraint = m.fresh("pk")
	return m.alter("DROP %s, ADD CONSTRAINT %s PRIMARY KEY (%s)", drop, m.constraint, strings.Join(m.key, ", "))
}

// moveKey adds code to the primary key, or removes it.
func moveKey(m *tableModel) string {
	if last := len(m.key) - 1; m.key[last] == "code" {
		m.key = m.key[:last]
	} else {
		m.key = append(m.key, "code")
	}
	return replaceKey(m)
}

// addNextID adds and fills the column that is to become id.
func addNextID(m *tableModel) (name string, statements []string) {
	name = m.fresh("id")
	m.setID(bigintID)

	return name, []string{
		m.alter("ADD COLUMN %s bigint", name),
		fmt.Sprintf("UPDATE %s SET %s = code + %d", m.name, name, 10000*m.next()),
	}
}
