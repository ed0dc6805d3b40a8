package ddl

import (
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// ColumnType is the part of a column's definition that decides which values the column can hold.
// It has only what the text says: the server adds a default character set, for example.
type ColumnType struct {
	Name               string   // in lower case, and as the catalog spells the common synonyms
	Arguments          []string // the length, the precision and scale, or the labels
	Unsigned, Zerofill bool
	Charset, Collation string
	NotNull            bool
	AutoIncrement      bool
	Expression         string // of a generated column; good only for comparing two statements
}

// ParseColumnType parses a column's definition after its name, such as "int unsigned not null".
func ParseColumnType(sql string) ColumnType {
	p := clauseParser{&parser{rest: lex(sql, Dialect{})}}
	return p.parseColumn().ColumnType
}

// HasLabels reports whether the type is an ENUM or a SET.
func (t ColumnType) HasLabels() bool { return t.Name == "enum" || t.Name == "set" }

// String returns a text from which ParseColumnType restores the type.
func (t ColumnType) String() string {
	text := t.Name
	if len(t.Arguments) > 0 {
		text += "(" + strings.Join(slicesx.Map(t.Arguments, quoteUnlessPlain), ",") + ")"
	}

	add := func(present bool, attribute string) {
		if present {
			text += " " + attribute
		}
	}
	add(t.Unsigned, "unsigned")
	add(t.Zerofill, "zerofill")
	add(t.Charset != "", "charset "+quoteUnlessPlain(t.Charset))
	add(t.Collation != "", "collate "+quoteUnlessPlain(t.Collation))
	add(t.Expression != "", "as ("+quoteUnlessPlain(t.Expression)+")")
	add(t.NotNull, "not null")
	add(t.AutoIncrement, "auto_increment")

	return text
}

// quoteUnlessPlain returns text in a form that the lexer reads as one token.
func quoteUnlessPlain(text string) string {
	isPlain := text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r >= 0x80 || !isIdentifierByte(byte(r)) })
	if isPlain {
		return text
	}

	text = strings.ReplaceAll(text, `\`, `\\`)
	return "'" + strings.ReplaceAll(text, "'", "''") + "'"
}

// column is a column's definition after its name.
type column struct {
	ColumnType

	primary, unique bool
	checked         bool // it has a CHECK or a foreign key
	first           bool
	after           string
	hasOddArguments bool // some are no plain strings, as a label in hex
}

// parseColumn parses a column's definition. The result has no Name if no type comes next.
func (p clauseParser) parseColumn() (c column) {
	if len(p.rest) == 0 || p.rest[0].kind != wordToken {
		return c
	}

	p.parseTypeName(&c)
	if p.acceptPunct("(") {
		p.parseArguments(&c)
	}
	c.normalizeArguments()

	for !p.atEndOfClause() {
		p.parseColumnAttribute(&c)
	}
	return c
}

func (p clauseParser) parseArguments(c *column) {
	for len(p.rest) > 0 && !p.acceptPunct(")") {
		isString := p.rest[0].kind == stringToken
		c.Arguments = append(c.Arguments, p.parseValue())

		isOneToken := p.acceptPunct(",") || p.peekPunct(")")
		c.hasOddArguments = c.hasOddArguments || !isString || !isOneToken
	}
}

// normalizeArguments gives one spelling to the types that servers and statements spell in several.
func (c *column) normalizeArguments() {
	switch {
	case c.Name == "year":
		c.Arguments = nil
	case (c.Name == "bit" || c.Name == "binary") && c.Arguments == nil:
		c.Arguments = []string{"1"}
	case c.Name == "float" && len(c.Arguments) == 1: // the bits of precision
		const singlePrecision = 24
		if bits, _ := strconv.Atoi(c.Arguments[0]); bits > singlePrecision {
			c.Name = "double"
		}
		c.Arguments = nil
	}
}

// storedLabels returns the labels of a statement as the server stores them, or nil if only the
// catalog can tell.
func (c *column) storedLabels() []string {
	if c.hasOddArguments {
		return nil
	}
	return slicesx.Map(c.Arguments, func(label string) string { return strings.TrimRight(label, " ") })
}

// parseTypeName resolves the common synonyms. Any other one passes for a type of its own.
func (p clauseParser) parseTypeName(c *column) {
	switch {
	case p.accept("INTEGER"), p.accept("INT4"):
		c.Name = "int"
	case p.accept("INT8"):
		c.Name = "bigint"
	case p.accept("BOOL"), p.accept("BOOLEAN"):
		c.Name = "tinyint"
	case p.accept("NUMERIC"), p.accept("DEC"):
		c.Name = "decimal"
	case p.accept("REAL"):
		c.Name = "double"
	case p.accept("GEOMCOLLECTION"):
		c.Name = "geometrycollection"
	case p.accept("NVARCHAR"), p.accept("NATIONAL", "VARCHAR"):
		c.Name, c.Charset = "varchar", "utf8mb3"
	case p.accept("CHARACTER", "VARYING"), p.accept("CHAR", "VARYING"):
		c.Name = "varchar"
	case p.accept("CHARACTER"):
		c.Name = "char"
	case p.mariaDB && p.accept("JSON"):
		c.Name, c.Charset = "longtext", "utf8mb4"
	case p.accept("SERIAL"):
		c.Name, c.Unsigned = "bigint", true
		c.makeSerial()
	default:
		c.Name = strings.ToLower(p.parseValue())
	}
}

func (c *column) makeSerial() { c.NotNull, c.AutoIncrement, c.unique = true, true, true }

// parseColumnAttribute parses one attribute, or skips a token that decides nothing.
func (p clauseParser) parseColumnAttribute(c *column) {
	switch {
	case p.accept("UNSIGNED"):
		c.Unsigned = true
	case p.accept("ZEROFILL"):
		c.Unsigned, c.Zerofill = true, true
	case p.accept("CHARACTER", "SET"), p.accept("CHAR", "SET"), p.accept("CHARSET"):
		c.Charset = p.parseCharsetName()
	case p.accept("BYTE"):
		c.Charset = "binary"
	case p.accept("COLLATE"):
		c.Collation = strings.Replace(strings.ToLower(p.parseValue()), "utf8_", "utf8mb3_", 1)
	case p.accept("NOT", "NULL"):
		c.NotNull = true
	case p.accept("AUTO_INCREMENT"):
		c.AutoIncrement = true
	case p.accept("SERIAL", "DEFAULT", "VALUE"):
		c.makeSerial()
	case p.accept("AS", "ROW"):
		c.Expression = "ROW " + strings.ToUpper(p.parseValue()) // START or END
	case p.accept("AS"):
		c.Expression = p.parseExpression()

	case p.accept("UNIQUE"):
		p.accept("KEY")
		c.unique = true
	case p.accept("KEY"): // with or without PRIMARY
		c.primary = true
	case p.accept("CHECK"):
		c.checked = true
	case p.accept("REFERENCES"):
		p.parseTableName()
		c.checked = true

	case p.accept("COLUMN_FORMAT", "DEFAULT"), p.accept("STORAGE", "DEFAULT"), p.accept("SET", "DEFAULT"): // no value follows
	case p.accept("FIRST"):
		c.first = true
	case p.accept("AFTER"):
		c.after, _ = p.parseIdentifier()

	default:
		p.accept("DEFAULT") // whose value may be a name that looks like an attribute
		p.skipTokenOrParenGroup()
	}
}

// parseExpression returns the tokens in the next parentheses, separated by spaces.
func (p clauseParser) parseExpression() string {
	before := p.rest
	p.skipTokenOrParenGroup()

	tokens := before[:len(before)-len(p.rest)]
	if len(tokens) > 2 {
		tokens = tokens[1 : len(tokens)-1]
	}
	return strings.Join(slicesx.Map(tokens, func(t token) string { return t.text }), " ")
}
