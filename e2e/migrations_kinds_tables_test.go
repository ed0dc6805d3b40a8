package e2e_test

import "fmt"

func hasNotices(value string) tableTest {
	return func(m *tableModel) bool { return m.rule.notices == value }
}

// Under notices: off, a partition that was seen to leave is forgotten, and returns as a new one.
func repairsDepartures(m *tableModel) bool { return m.rule.notices != "off" }

// partitionKinds add, remove and replace partitions.
func partitionKinds() []migrationKind {
	postgres := when(isPartitioned, onPostgres)
	mysql := when(isPartitioned, onMySQL)
	withNotices := func(value string) []tableTest { return when(isPartitioned, onPostgres, hasNotices(value)) }

	dropTable := rotate("DROP TABLE %[2]s")
	detach := rotate("ALTER TABLE %s DETACH PARTITION %s")

	return []migrationKind{
		{name: "add an empty partition", fits: when(isPartitioned), statements: addPartition},
		{
			name:          "compact a partition",
			fits:          when(isPartitioned),
			noTransaction: true,
			statements: oneStatement(func(m *tableModel) string {
				partition := m.partition(m.parts[0])
				return m.either(drawOne(m.random, "VACUUM FULL ", "VACUUM (FULL, ANALYZE) ")+partition,
					m.alter("REBUILD PARTITION %s", partition))
			}),
		},

		{name: "drop a partition", fits: withNotices(""), resend: needed, statements: dropTable},
		{name: "detach a partition", fits: withNotices(""), resend: needed, statements: detach},
		{name: "drop a partition without notices", fits: withNotices("off"), leavesStale: true, statements: dropTable},
		{name: "drop a partition for a resend", fits: withNotices("resend"), resend: needed, statements: dropTable},
		{
			name:       "drop a partition by a statement",
			fits:       mysql,
			resend:     needed,
			statements: rotate("ALTER TABLE %s DROP PARTITION %s"),
		},

		{name: "truncate a partition", fits: when(isPartitioned), resend: needed, statements: reloadPartition},
		{
			name:   "truncate and index a partition",
			fits:   postgres,
			resend: needed,
			statements: func(m *tableModel) []string {
				partition := m.partition(m.parts[0])
				return append(reloadPartition(m),
					drawOne(m.random, "ANALYZE "+partition, "CREATE INDEX ON "+partition+" (code)"))
			},
		},
		{name: "attach a partition with rows", fits: postgres, statements: attachTable(true, false)},
		{name: "attach a partition and load it", fits: postgres, statements: attachTable(false, true)},
		{name: "load a partition before and after its attach", fits: postgres, statements: attachTable(true, true)},
		{
			name:         "truncate and load all partitions",
			fits:         postgres,
			resend:       needed,
			replacesRows: true,
			statements:   oneStatement(truncateAndLoad),
		},
		{
			name:   "change a partition while it is detached",
			fits:   when(isPartitioned, onPostgres, repairsDepartures),
			resend: needed,
			statements: func(m *tableModel) []string {
				partition := m.partition(m.parts[0])
				return []string{
					m.alter("DETACH PARTITION %s", partition),
					"UPDATE " + partition + " SET n = n + 1",
					attachPartition(m, m.parts[0]),
				}
			},
		},
		{
			name:   "load a partition while it is unlogged",
			fits:   postgres,
			resend: needed,
			statements: func(m *tableModel) []string {
				partition := m.partition(m.parts[0])
				return []string{
					"ALTER TABLE " + partition + " SET UNLOGGED",
					m.fill(m.name, m.parts[0]),
					"ALTER TABLE " + partition + " SET LOGGED",
				}
			},
		},

		{name: "exchange a partition", fits: mysql, resend: needed, statements: func(m *tableModel) []string {
			other := m.fresh("exchanged")
			return []string{
				m.alter("FORCE"), // MySQL exchanges no partition that has instantly added columns
				fmt.Sprintf("CREATE TABLE %s LIKE %s; ALTER TABLE %[1]s REMOVE PARTITIONING", other, m.name),
				m.fill(other, m.parts[0]),
				m.alter("EXCHANGE PARTITION %s WITH TABLE %s", m.partition(m.parts[0]), other),
				"DROP TABLE " + other,
			}
		}},
		{
			name:   "reorganize a partition's rows away",
			fits:   mysql,
			resend: needed,
			statements: func(m *tableModel) []string {
				old := m.parts[0]
				part := m.next()
				m.parts = append(m.parts[1:], part)

				return []string{
					m.alter("REORGANIZE PARTITION %s INTO (PARTITION %s VALUES IN (%d))",
						m.partition(old), m.partition(part), part),
					m.fill(m.name, part),
				}
			},
		},
		{
			name:     "repartition a table",
			fits:     mysql,
			resend:   allowed,
			noWrites: true,
			statements: func(m *tableModel) []string {
				return []string{m.alter("REMOVE PARTITIONING"), m.alter("%s", m.partitioning())}
			},
		},
	}
}

// addPartition creates a partition, which the application then fills.
func addPartition(m *tableModel) []string {
	part := m.next()
	m.parts = append(m.parts, part)
	return []string{m.createPartition(m.name, part), m.fill(m.name, part)}
}

// rotate adds a partition, and removes the oldest. The format gets the table and that partition.
func rotate(remove string) func(*tableModel) []string {
	return func(m *tableModel) []string {
		oldest := m.partition(m.parts[0])
		m.parts = m.parts[1:]
		return append(addPartition(m), fmt.Sprintf(remove, m.name, oldest))
	}
}

// attachTable creates a table and attaches it, with a load before or after that.
func attachTable(loadsBefore, loadsAfter bool) func(*tableModel) []string {
	return func(m *tableModel) []string {
		part := m.next()
		m.parts = append(m.parts, part)

		statements := []string{fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL)", m.partition(part), m.name)}
		if loadsBefore {
			statements = append(statements, m.fill(m.partition(part), part))
		}
		statements = append(statements, attachPartition(m, part))
		if loadsAfter {
			statements = append(statements, m.fill(m.name, part))
		}
		return statements
	}
}

func attachPartition(m *tableModel, part int) string {
	return m.alter("ATTACH PARTITION %s FOR VALUES IN (%d)", m.partition(part), part)
}

func reloadPartition(m *tableModel) []string {
	partition := m.partition(m.parts[0])
	return []string{
		m.either("TRUNCATE "+partition, m.alter("TRUNCATE PARTITION %s", partition)),
		m.fill(m.name, m.parts[0]),
	}
}

// tableKinds give the table's name to another table, or take it away.
func tableKinds() []migrationKind {
	// Under a wildcard, the new name has no options, so it would have other keys.
	renamable := when(isPlain, func(m *tableModel) bool { return m.rule.yaml == "" })

	kinds := []migrationKind{
		{name: "rename a table and back", resend: allowed, statements: func(m *tableModel) []string {
			away := m.fresh("away")
			return []string{renameTable(m.name, away), m.insert(away, m.parts[0]), renameTable(away, m.name)}
		}},
		{name: "rename a table", fits: renamable, resend: needed, noTransaction: true, statements: func(m *tableModel) []string {
			return []string{m.rename()}
		}},
		{name: "rename a table behind a view", fits: renamable, resend: needed, noTransaction: true, statements: func(m *tableModel) []string {
			return []string{m.rename(), "CREATE VIEW " + m.formerName + " AS SELECT * FROM " + m.name}
		}},
		{name: "swap in another table", resend: needed, noWrites: true, statements: func(m *tableModel) []string {
			successor := drawOne(m.random, m.fresh("new"), "_"+m.name+"_new")
			old := m.fresh("old")
			m.newParts()

			swap := m.either(
				renameTable(m.name, old)+"; "+renameTable(successor, m.name),
				fmt.Sprintf("RENAME TABLE %s TO %s, %s TO %[1]s", m.name, old, successor))
			return []string{m.create(successor), m.fill(successor, m.parts...), swap, "DROP TABLE " + old}
		}},
		{name: "drop a table for another", resend: needed, noWrites: true, statements: func(m *tableModel) []string {
			successor := m.fresh("new")
			m.newParts()
			return []string{
				m.create(successor),
				m.fill(successor, m.parts...),
				"DROP TABLE " + m.name,
				renameTable(successor, m.name),
			}
		}},
		{name: "recreate a table", resend: needed, noWrites: true, statements: func(m *tableModel) []string {
			return []string{"DROP TABLE " + m.name, m.create(m.name) + "; " + m.fill(m.name, m.parts...)}
		}},
	}

	for i := range kinds {
		kinds[i].replacesTable = true
	}
	return kinds
}

func renameTable(from, to string) string { return fmt.Sprintf("ALTER TABLE %s RENAME TO %s", from, to) }

// renamedSuffix ends the new name of a table, which the consumer accepts from the start.
const renamedSuffix = "_renamed"

// rename renames the table for good. It then gets only writes, because the model derives the names
// of its types and indexes from its own.
func (m *tableModel) rename() string {
	m.formerName = m.name
	m.name += renamedSuffix
	return renameTable(m.formerName, m.name)
}
