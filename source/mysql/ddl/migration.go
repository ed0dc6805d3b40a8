package ddl

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Trigger is the trigger of CREATE TRIGGER or DROP TRIGGER. DROP TRIGGER has only a name.
type Trigger struct {
	Name   string // schema.trigger
	After  string // INSERT, UPDATE or DELETE; "" for a BEFORE trigger
	Table  string
	Target string // the first table that its body names after INTO or FROM, or ""
}

// isSignedByGhost reports whether a statement has the comment that gh-ost puts after the first word
// of each of its statements.
func isSignedByGhost(sql string) bool {
	const longest = 64
	words := strings.Fields(sql[:min(len(sql), longest)])
	return len(words) > 3 && slices.Equal(words[1:4], []string{"/*", "gh-ost", "*/"})
}

// skipDefiner skips DEFINER = user@host, which the server adds when it logs a trigger.
func skipDefiner(p *parser) {
	if !p.accept("DEFINER") || !p.acceptPunct("=") {
		return
	}

	p.skipTokenOrParenGroup()
	if p.acceptPunct("@") {
		p.skipTokenOrParenGroup()
	}
}

// parseTrigger parses what follows CREATE TRIGGER or DROP TRIGGER.
func parseTrigger(p *parser) *Trigger {
	_ = p.accept("IF", "EXISTS") || p.accept("IF", "NOT", "EXISTS")

	t := new(Trigger)
	t.Name, _ = p.parseTableName()
	p.schema, _ = source.SplitName(t.Name) // of the trigger's unqualified tables

	if p.accept("AFTER") {
		event, _ := p.parseIdentifier()
		t.After = strings.ToUpper(event)
	}

	t.Table = parseTableAfter(p, "ON")
	t.Target = parseTableAfter(p, "INTO", "FROM")
	return t
}

// parseTableAfter returns the table that follows the next of some keywords, or "".
func parseTableAfter(p *parser, words ...string) string {
	for len(p.rest) > 0 && !p.peekKeyword(words...) {
		p.skipTokenOrParenGroup()
	}
	p.skipKeywords(words...)

	table, _ := p.parseTableName()
	return table
}

// tableOfSpiritCheckpoint returns the table that Spirit migrates, if the rest of a CREATE TABLE
// defines the table in which that tool keeps its progress. Otherwise it returns "".
func tableOfSpiritCheckpoint(ahead parser, created string) string {
	schema, name := source.SplitName(created)
	name, prefixed := strings.CutPrefix(name, "_")
	name, suffixed := strings.CutSuffix(name, "_chkpnt")

	isWatermark := func(t token) bool { return t.text == "checksum_watermark" }
	if !prefixed || !suffixed || !slices.ContainsFunc(ahead.rest, isWatermark) {
		return ""
	}
	return source.FullName(schema, name)
}
