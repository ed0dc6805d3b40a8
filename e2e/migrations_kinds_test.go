package e2e_test

import (
	"fmt"
	"slices"
	"strings"
)

// expectation says whether a migration must cause something, such as a resend. Of two migrations
// of one table, the greater counts.
type expectation int

const (
	needless expectation = iota
	allowed
	needed
)

// migrationKind is one kind of migration, and what kafkasync must do about it.
type migrationKind struct {
	name string
	fits []tableTest // all must hold
	// statements returns the migration, and applies it to the model. The application writes, and
	// outages begin and end, between any two of them.
	statements func(*tableModel) []string

	resend expectation
	// leavesStale is set if the rule declines the repair, so an operator must start a backfill.
	leavesStale bool

	noWrites      bool // a write of the application would make the next statement fail
	noTransaction bool // Postgres cannot run the statements in one transaction
	replacesTable bool // the sweep then waits for a minute without inserts
	replacesRows  bool // so that no row is left to show what an earlier migration has done
}

func migrationKinds() []migrationKind {
	return slices.Concat(harmlessKinds(), newColumnKinds(), valueKinds(), keyKinds(), partitionKinds(), tableKinds())
}

func (k *migrationKind) fitsTable(m *tableModel) bool {
	return m.formerName == "" && !slices.ContainsFunc(k.fits, func(holds tableTest) bool { return !holds(m) })
}

// isHarmless reports whether nothing at all may happen.
func (k *migrationKind) isHarmless() bool {
	return k.resend == needless && !k.leavesStale
}

type tableTest func(*tableModel) bool

func when(tests ...tableTest) []tableTest { return tests }

func onPostgres(m *tableModel) bool    { return m.onPostgres() }
func onMySQL(m *tableModel) bool       { return !m.onPostgres() }
func isPartitioned(m *tableModel) bool { return m.partitioned }
func isPlain(m *tableModel) bool       { return !m.partitioned }
func hasSpare(m *tableModel) bool      { return len(m.spares) > 0 }

func hasType(column, prefix string) tableTest {
	return func(m *tableModel) bool { return strings.HasPrefix(m.columns[column].sqlType, prefix) }
}

func lacksType(column, prefix string) tableTest {
	return func(m *tableModel) bool { return !hasType(column, prefix)(m) }
}

// oneStatement adapts a migration that has a single statement.
func oneStatement(statement func(*tableModel) string) func(*tableModel) []string {
	return func(m *tableModel) []string { return []string{statement(m)} }
}

// harmlessKinds change no value that a consumer has read.
func harmlessKinds() []migrationKind {
	return []migrationKind{
		{name: "add an index", statements: oneStatement(func(m *tableModel) string {
			return fmt.Sprintf("CREATE INDEX %s ON %s (part, code)", m.fresh("index"), m.name)
		})},
		{name: "add and drop a constraint", statements: func(m *tableModel) []string {
			name := m.fresh("check")
			return []string{m.alter("ADD CONSTRAINT %s CHECK (code > 0)", name), m.alter("DROP CONSTRAINT %s", name)}
		}},
		{name: "comment", statements: oneStatement(func(m *tableModel) string {
			return m.either("COMMENT ON COLUMN "+m.name+".b IS 'a remark'", m.restate("b")+" COMMENT 'a remark'")
		})},
		{name: "change a default", statements: oneStatement(func(m *tableModel) string {
			m.columns["b"].rest = fmt.Sprintf("DEFAULT 'd%d'", m.next())
			return m.either(m.alter("ALTER b SET %s", m.columns["b"].rest), m.restate("b"))
		})},
		{name: "change nullability", statements: oneStatement(func(m *tableModel) string {
			b := m.columns["b"]
			b.notNull = !b.notNull

			verb := map[bool]string{true: "SET", false: "DROP"}[b.notNull]
			return m.either(m.alter("ALTER b %s NOT NULL", verb), m.restate("b"))
		})},
		{name: "rename a column", fits: when(hasSpare), statements: oneStatement(func(m *tableModel) string {
			old := m.spares[0]
			m.spares[0] = m.fresh("spare")
			return m.alter("RENAME COLUMN %s TO %s", old, m.spares[0])
		})},
		{name: "rename a column and back", statements: func(m *tableModel) []string {
			aside := m.fresh("aside")
			return []string{m.alter("RENAME COLUMN opt TO %s", aside), m.alter("RENAME COLUMN %s TO opt", aside)}
		}},
		{name: "drop a column", fits: when(hasSpare), statements: oneStatement(func(m *tableModel) string {
			spare := m.spares[0]
			m.spares = m.spares[1:]
			return m.alter("DROP COLUMN %s", spare)
		})},
		{
			name: "lengthen a varchar",
			fits: when(hasType("a", "varchar")),
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("a", fmt.Sprintf("varchar(%d)", m.next()))
			}),
		},
		{
			name: "varchar to text",
			fits: when(onPostgres, hasType("a", "varchar")),
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("a", "text")
			}),
		},
		{
			name: "more digits",
			fits: when(hasType("price", "decimal(10,2)")),
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("price", "decimal(12,2)")
			}),
		},
		{
			name: "more decimals",
			fits: when(onMySQL, hasType("price", "decimal(10,2)")),
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("price", "decimal(11,3)")
			}),
		},
		{
			name: "int to bigint",
			fits: when(onMySQL, hasType("n", "int")),
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("n", "bigint")
			}),
		},
		{name: "add an enum label", statements: oneStatement(func(m *tableModel) string {
			label := m.fresh("label")
			m.labels = append(m.labels, label)
			return m.either(fmt.Sprintf("ALTER TYPE %s_state ADD VALUE '%s'", m.name, label), m.restate("state"))
		})},
		{
			name:          "compact a table",
			fits:          when(isPlain),
			noTransaction: true,
			statements: oneStatement(func(m *tableModel) string {
				postgres := drawOne(m.random, "VACUUM FULL "+m.name, "VACUUM (FULL, ANALYZE) "+m.name,
					"CLUSTER "+m.name+" USING "+m.constraint)
				return m.either(postgres,
					drawOne(m.random, "OPTIMIZE TABLE "+m.name, m.alter("FORCE"), m.alter("ENGINE = InnoDB")))
			}),
		},
		{name: "update all rows", replacesRows: true, statements: oneStatement(func(m *tableModel) string {
			return "UPDATE " + m.name + " SET n = n + 1"
		})},
		{
			name:         "truncate and load",
			fits:         when(func(m *tableModel) bool { return onMySQL(m) || isPlain(m) }),
			replacesRows: true,
			statements:   oneStatement(truncateAndLoad),
		},
	}
}

func truncateAndLoad(m *tableModel) string {
	return "TRUNCATE TABLE " + m.name + "; " + m.fill(m.name, m.parts...)
}

// newColumnKinds add a column under a new name, which the consumer does not read.
func newColumnKinds() []migrationKind {
	add := func(definitions ...string) func(*tableModel) []string {
		return oneStatement(func(m *tableModel) string {
			name := m.fresh("spare")
			m.spares = append(m.spares, name)
			return m.alter("ADD COLUMN %s %s", name, drawOne(m.random, definitions...))
		})
	}

	return []migrationKind{
		{name: "add a column", statements: add("int")},
		{name: "add a column with a default", statements: add("int DEFAULT 5", "int NOT NULL DEFAULT 5")},
		{
			name:       "add a column in front",
			fits:       when(onMySQL),
			statements: add("int DEFAULT 3 FIRST", "int AFTER id"),
		},
		{
			name:       "add a column that rewrites",
			fits:       when(onPostgres),
			resend:     allowed, // with partitions, or if an older column has a default
			statements: add("int DEFAULT random() * 9"),
		},
	}
}

// valueKinds give a column's name other values, without logging them.
func valueKinds() []migrationKind {
	return []migrationKind{
		{name: "swap two columns", resend: needed, statements: func(m *tableModel) []string {
			m.columns["a"], m.columns["b"] = m.columns["b"], m.columns["a"]

			aside := m.fresh("aside")
			return []string{
				m.alter("RENAME COLUMN a TO %s", aside),
				m.alter("RENAME COLUMN b TO a"),
				m.alter("RENAME COLUMN %s TO b", aside),
			}
		}},
		{name: "replace a column", resend: needed, statements: func(m *tableModel) []string {
			m.columns["n"] = &modelColumn{sqlType: "int"}

			aside := m.fresh("aside")
			return []string{
				m.alter("ADD COLUMN %s int", aside),
				fmt.Sprintf("UPDATE %s SET %s = n + 100", m.name, aside),
				m.alter("DROP COLUMN n"),
				m.alter("RENAME COLUMN %s TO n", aside),
			}
		}},
		{name: "drop and add a column at once", resend: needed, statements: oneStatement(func(m *tableModel) string {
			m.columns["opt"].rest = fmt.Sprint("DEFAULT ", m.next())
			return m.alter("DROP COLUMN opt, ADD COLUMN %s", m.define("opt"))
		})},
		{name: "drop a column and add it later", resend: needed, statements: func(m *tableModel) []string {
			m.columns["opt"].rest = fmt.Sprint("DEFAULT ", m.next())
			return []string{m.alter("DROP COLUMN opt"), m.alter("ADD COLUMN %s", m.define("opt"))}
		}},
		{name: "reuse the name of a renamed column", resend: needed, statements: func(m *tableModel) []string {
			spare := m.fresh("spare")
			m.spares = append(m.spares, spare)

			m.columns["opt"].rest = fmt.Sprint("DEFAULT ", m.next())
			return []string{m.alter("RENAME COLUMN opt TO %s", spare), m.alter("ADD COLUMN %s", m.define("opt"))}
		}},
		{
			name:   "fewer decimals",
			fits:   when(lacksType("price", "decimal(10,1)")),
			resend: needed,
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("price", "decimal(10,1)")
			}),
		},
		{name: "round and restore a scale", resend: needed, statements: func(m *tableModel) []string {
			before := m.columns["price"].sqlType
			return []string{m.retype("price", "decimal(10,0)"), m.retype("price", before)}
		}},
		{
			name:   "shorten a varchar",
			fits:   when(lacksType("a", "varchar(25)")),
			resend: allowed,
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("a", "varchar(25)")
			}),
		},
		{
			name:   "varchar to char",
			fits:   when(hasType("a", "varchar")),
			resend: needed,
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("a", "char(30)")
			}),
		},
		{name: "add or remove a time zone", resend: needed, statements: oneStatement(toggleTimeZone)},
		{
			name:       "convert values within a type",
			fits:       when(onPostgres),
			resend:     needed,
			statements: oneStatement(shiftByRewrite),
		},
		{
			name:   "int to bigint by a rewrite",
			fits:   when(onPostgres, hasType("n", "int")),
			resend: needed,
			statements: oneStatement(func(m *tableModel) string {
				return m.retype("n", "bigint")
			}),
		},
		{name: "change an expression", resend: needed, statements: oneStatement(func(m *tableModel) string {
			m.columns["g"].rest = fmt.Sprintf("GENERATED ALWAYS AS (code + %d) STORED", m.next())
			return m.either(m.alter("DROP COLUMN g, ADD COLUMN %s", m.define("g")), m.restate("g"))
		})},
		{name: "respell an enum label", resend: needed, statements: oneStatement(func(m *tableModel) string {
			old := m.labels[0]
			m.labels[0] = map[string]string{"new": "NEW", "NEW": "new"}[old]
			return m.either(fmt.Sprintf("ALTER TYPE %s_state RENAME VALUE '%s' TO '%s'", m.name, old, m.labels[0]),
				m.restate("state"))
		})},
		{name: "turn NULL into 0", fits: when(onMySQL), resend: needed, statements: func(m *tableModel) []string {
			return []string{
				"UPDATE " + m.name + " SET opt = NULL",
				"SET sql_mode = ''; " + m.alter("MODIFY opt int NOT NULL") + "; SET sql_mode = DEFAULT",
				m.restate("opt"),
			}
		}},
		{
			name:   "convert the character set",
			fits:   when(onMySQL),
			resend: allowed,
			statements: func(m *tableModel) []string {
				return []string{m.alter("CONVERT TO CHARACTER SET latin1"), m.alter("CONVERT TO CHARACTER SET utf8mb4")}
			},
		},
	}
}

// toggleTimeZone changes a type in a way that needs a resend in both directions.
func toggleTimeZone(m *tableModel) string {
	local, zoned := m.either("timestamp", "datetime"), m.either("timestamptz", "timestamp NULL")
	if m.columns["seen"].sqlType == local {
		return m.retype("seen", zoned)
	}
	return m.retype("seen", local)
}

// shiftByRewrite changes every value of a Postgres column, and keeps its type.
func shiftByRewrite(m *tableModel) string {
	return m.retype("n", m.columns["n"].sqlType) + " USING n + 1"
}
