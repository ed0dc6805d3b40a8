package ddl

// TableChange is what a statement does to the columns and keys of a table.
type TableChange struct {
	Table      string // by its name before the statement
	Columns    []ColumnChange
	PrimaryKey []string   // the columns of a new primary key, by their names after the statement
	UniqueKeys [][]string // likewise, of new unique indexes; "" stands for an expression
	DropsIndex bool       // an index is dropped, which may be a unique one
	Charset    string     // the character set to which all text columns are converted
	// SetsDefaultCharset means that text columns which are restated later may get another one.
	SetsDefaultCharset bool
	// Lenient means that a value which does not fit its new type is adjusted. Under a strict
	// sql_mode, such a value fails the statement.
	Lenient bool
}

// ColumnChange is a clause that adds, drops, renames or restates a column.
type ColumnChange struct {
	Old      string      // "" for a new column
	New      string      // "" for a dropped column
	Type     *ColumnType // nil for DROP COLUMN and RENAME COLUMN
	Optional bool        // IF EXISTS or IF NOT EXISTS: the clause may have done nothing
	First    bool        // the column becomes the first
	After    string      // the column that it then follows
}

// ChangesLayout reports whether the change affects how rows are decoded, which depends on the
// columns, their order, types and charsets, and the primary key.
func (c *TableChange) ChangesLayout() bool {
	return len(c.Columns) > 0 || c.PrimaryKey != nil || c.Charset != ""
}

// alterParser parses the clauses of an ALTER TABLE.
type alterParser struct {
	clauseParser

	statement Statement
	change    TableChange
}

// parseAlter parses ALTER TABLE. It knows the clauses that keep a table's rows. Any other clause
// puts the table into Statement.Discard.
func (p *parser) parseAlter() Statement {
	p.accept("ONLINE")
	ignores := p.accept("IGNORE")
	if !p.accept("TABLE") {
		return Statement{Verb: Alter}
	}

	p.accept("IF", "EXISTS")
	name, ok := p.parseTableName()
	if !ok {
		return unclearStatement()
	}

	a := &alterParser{
		clauseParser: clauseParser{p},
		statement:    Statement{Verb: Alter, Altered: name},
		change:       TableChange{Table: name, Lenient: p.lenient},
	}
	if ignores { // rows that violate the new definition are dropped
		a.discardRows()
	} else if added, keeps := alterKeepsRowsAndColumns(*p); keeps {
		a.statement.Added = added
		a.statement.Harmless = len(added) == 0
	}

	a.parseClauses()
	if a.change.ChangesLayout() || a.change.UniqueKeys != nil || a.change.DropsIndex || a.change.SetsDefaultCharset {
		a.statement.Change = &a.change
	}
	return a.statement
}

func (a *alterParser) parseClauses() {
	skipLockTimeout(a.parser)

	for len(a.rest) > 0 {
		// Table options and partitioning need no comma before them.
		if a.acceptPunct(",") || a.acceptPunct(";") {
			continue
		}

		if !a.parseClause() {
			a.discardRows()
			a.skipTokenOrParenGroup()
			a.skipRestOfClause()
		}
	}
}

// parseClause parses one clause, and reports whether it is known.
func (a *alterParser) parseClause() bool {
	switch {
	case a.parsePartitionClause():
	case a.accept("ADD"):
		return a.parseAdd()
	case a.accept("DROP"):
		return a.parseDropClause()
	case a.accept("MODIFY"):
		return a.parseRestatedColumn(false)
	case a.accept("CHANGE"):
		return a.parseRestatedColumn(true)
	case a.accept("RENAME"):
		return a.parseRenameClause()

	case a.accept("CONVERT", "TO"):
		_ = a.accept("CHARACTER", "SET") || a.accept("CHAR", "SET") || a.accept("CHARSET")
		a.change.Charset = a.parseCharsetName()
		return a.change.Charset != ""

	case a.accept("ALTER"): // a column's default, or whether something is visible or enforced
		if a.peekKeyword("CHECK", "CONSTRAINT") {
			a.statement.Constrained = a.change.Table
		}
		a.skipRestOfClause()

	case a.accept("ORDER", "BY"):
		for a.skipRestOfClause(); a.acceptPunct(","); {
			a.skipRestOfClause()
		}

	case a.accept("FORCE"), a.accept("DISABLE", "KEYS"), a.accept("ENABLE", "KEYS"), a.accept("SECONDARY_LOAD"), a.accept("SECONDARY_UNLOAD"),
		a.accept("WITH", "VALIDATION"), a.accept("WITHOUT", "VALIDATION"), a.accept("WITH", "SYSTEM", "VERSIONING"):
	default:
		return a.parseTableOption()
	}

	return true
}

// discardRows notes that rows of the table may have come or gone.
func (a *alterParser) discardRows() {
	if len(a.statement.Discard) == 0 {
		a.statement.Discard = []string{a.change.Table}
	}
}

func (a *alterParser) parseAdd() bool {
	if a.accept("SYSTEM", "VERSIONING") {
		return true
	}

	if a.nextTokenStartsAColumn() {
		a.accept("COLUMN")
	}
	optional := a.accept("IF", "NOT", "EXISTS")
	if !a.acceptPunct("(") {
		return a.parseTableElement(optional)
	}

	for a.parseTableElement(optional) {
		if !a.acceptPunct(",") {
			return a.acceptPunct(")")
		}
	}
	return false
}

// parseTableElement parses a new column, index or constraint.
func (a *alterParser) parseTableElement(optional bool) bool {
	if a.nextTokenStartsAColumn() {
		name, ok := a.parseColumnName()
		return ok && a.parseColumnDefinition(ColumnChange{New: name, Optional: optional})
	}

	if a.accept("CONSTRAINT") {
		a.accept("IF", "NOT", "EXISTS")
		if !a.peekKeyword("PRIMARY", "UNIQUE", "FOREIGN", "CHECK") {
			a.parseIdentifier()
		}
	}
	if a.peekKeyword("PRIMARY", "UNIQUE", "FOREIGN", "CHECK", "PERIOD") {
		a.statement.Constrained = a.change.Table
	}

	switch {
	case a.accept("PRIMARY"):
		a.change.PrimaryKey = a.parseKeyColumns()
	case a.accept("UNIQUE"):
		a.change.UniqueKeys = append(a.change.UniqueKeys, a.parseKeyColumns())
	}

	a.skipRestOfClause()
	return true
}

func (a *alterParser) parseDropClause() bool {
	if a.nextTokenStartsAColumn() {
		a.accept("COLUMN")
		optional := a.accept("IF", "EXISTS")
		name, ok := a.parseColumnName()
		if ok {
			a.change.Columns = append(a.change.Columns, ColumnChange{Old: name, Optional: optional})
		}

		a.skipKeywords("RESTRICT", "CASCADE")
		return ok
	}

	if a.peekKeyword("PRIMARY", "INDEX", "KEY", "CONSTRAINT") {
		a.change.DropsIndex = true
	}
	if a.peekKeyword("FOREIGN", "CONSTRAINT") {
		a.statement.MayDropForeignKey = true
	}

	a.skipRestOfClause()
	return true
}

// parseRestatedColumn parses what follows MODIFY, or CHANGE if renames is true.
func (a *alterParser) parseRestatedColumn(renames bool) bool {
	a.accept("COLUMN")
	c := ColumnChange{Optional: a.accept("IF", "EXISTS")}

	var ok bool
	c.Old, ok = a.parseColumnName()
	c.New = c.Old
	if ok && renames {
		c.New, ok = a.parseColumnName()
	}

	return ok && a.parseColumnDefinition(c)
}

// parseColumnDefinition completes a column's change from the definition after its name.
func (a *alterParser) parseColumnDefinition(c ColumnChange) bool {
	d := a.parseColumn()
	if d.Name == "" {
		return false
	}

	if d.HasLabels() {
		d.Arguments = d.storedLabels()
	}

	c.Type, c.First, c.After = &d.ColumnType, d.first, d.after
	a.change.Columns = append(a.change.Columns, c)

	if d.primary {
		a.change.PrimaryKey = []string{c.New}
	}
	if d.unique {
		a.change.UniqueKeys = append(a.change.UniqueKeys, []string{c.New})
	}
	if d.primary || d.unique || d.checked {
		a.statement.Constrained = a.change.Table
	}
	return true
}

func (a *alterParser) parseRenameClause() bool {
	switch {
	case a.accept("INDEX"), a.accept("KEY"):
		a.skipRestOfClause()
		return true

	case a.accept("COLUMN"):
		c := ColumnChange{Optional: a.accept("IF", "EXISTS")}
		c.Old, _ = a.parseColumnName()
		a.accept("TO")
		c.New, _ = a.parseColumnName()
		if c.Old == "" || c.New == "" {
			return false
		}

		a.change.Columns = append(a.change.Columns, c)
		return true
	}

	_ = a.accept("TO") || a.accept("AS") || a.acceptPunct("=")
	to, ok := a.parseTableName()
	if ok {
		a.statement.Verb = Rename
		a.statement.Old, a.statement.Tables = []string{a.change.Table}, []string{to}
	}
	return ok
}

// parsePartitionClause parses a clause about partitions or the tablespace, if one comes next. Such
// a clause ends the statement.
func (a *alterParser) parsePartitionClause() bool {
	switch {
	case a.accept("PARTITION", "BY"): // fails if a row fits no partition
		a.statement.Constrained = a.change.Table

	case a.accept("ADD", "PARTITION"), a.accept("COALESCE", "PARTITION"), a.accept("REBUILD", "PARTITION"),
		a.accept("ANALYZE", "PARTITION"), a.accept("OPTIMIZE", "PARTITION"), a.accept("CHECK", "PARTITION"),
		a.accept("REMOVE", "PARTITIONING"), a.accept("UPGRADE", "PARTITIONING"):

	case a.accept("REORGANIZE", "PARTITION"):
		// New ranges must cover the old ones. New lists need not, and the other rows are deleted.
		for ; len(a.rest) > 0; a.rest = a.rest[1:] {
			if a.peekKeyword("IN") {
				a.discardRows()
			}
		}

	case a.accept("DROP", "PARTITION"), a.accept("TRUNCATE", "PARTITION"):
		a.statement.ClearsPartitions = len(a.statement.Discard) == 0
		a.discardRows()

	case a.accept("REPAIR", "PARTITION"), a.accept("DISCARD"), a.accept("IMPORT"):
		a.discardRows()

	case a.accept("CONVERT", "TABLE"):
		a.discardRows()
		if other, ok := a.parseTableName(); ok {
			a.statement.Dropped = []string{other}
		}

	case a.accept("EXCHANGE", "PARTITION"), a.accept("CONVERT", "PARTITION"):
		a.discardRows()
		a.parseIdentifier()
		_ = a.accept("WITH", "TABLE") || a.accept("TO", "TABLE")
		if other, ok := a.parseTableName(); ok {
			a.statement.Discard = append(a.statement.Discard, other)
		}

	default:
		return false
	}

	a.rest = nil
	return true
}

// parseTableOption parses NAME [=] VALUE, and reports whether the option keeps the table's rows.
func (a *alterParser) parseTableOption() bool {
	a.accept("DEFAULT")

	if a.accept("ENGINE") {
		a.acceptPunct("=")
		return containsWord(storingEngines, a.parseValue())
	}

	if a.peekKeyword("CHARACTER", "CHAR", "CHARSET", "COLLATE") && a.change.Charset == "" {
		a.change.SetsDefaultCharset = true
	}

	twoWords := a.accept("CHARACTER", "SET") || a.accept("CHAR", "SET") || a.accept("DATA", "DIRECTORY") || a.accept("INDEX", "DIRECTORY")
	if !twoWords {
		if len(a.rest) == 0 || !containsWord(harmlessOptions, a.rest[0].text) {
			return false
		}
		a.rest = a.rest[1:]
	}

	a.acceptPunct("=")
	a.parseValue()
	return true
}

// skipLockTimeout skips MariaDB's WAIT n and NOWAIT.
func skipLockTimeout(p *parser) {
	if p.accept("WAIT") {
		p.skipTokenOrParenGroup()
	}
	p.accept("NOWAIT")
}

// nextTokenStartsAColumn reports whether ADD or DROP applies to a column, rather than a key, a
// partition or the like. PERIOD, SYSTEM and VECTOR are not reserved, so they may name a column.
func (p *parser) nextTokenStartsAColumn() bool {
	ahead := *p
	if ahead.accept("PERIOD", "FOR") || ahead.accept("PERIOD", "IF") || ahead.accept("SYSTEM", "VERSIONING") ||
		ahead.accept("VECTOR", "INDEX") || ahead.accept("VECTOR", "KEY") {
		return false
	}

	return !p.peekKeyword("PRIMARY", "CONSTRAINT", "INDEX", "KEY", "UNIQUE", "FULLTEXT", "SPATIAL", "FOREIGN", "CHECK", "PARTITION")
}
