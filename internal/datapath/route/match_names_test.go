package route_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/quote/quotetest"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

func TestPatternOf_SelectsOnlyItsTableWhenPasted(t *testing.T) {
	var tables, commands []string
	for _, name := range append(quotetest.Names(), "a", `"a"`, "?") {
		for _, table := range []string{source.FullName("public", name), source.FullName(name, "orders")} {
			tables = append(tables, table)
			commands = append(commands, source.BackfillCommand("shop", table))
		}
	}

	for i, args := range quotetest.Arguments(t, "sh", "kafkasync", commands...) {
		pattern := strings.TrimPrefix(args[len(args)-1], "--table=")
		matched := slicesx.Filter(tables, func(table string) bool { return route.PatternMatches(pattern, table) })
		if !slices.Contains(matched, tables[i]) || len(matched) > 1 {
			t.Errorf("%s: got the tables %q, want %q", commands[i], matched, tables[i])
		}

		var rule struct{ Match string }
		err := yaml.Unmarshal([]byte("{"+source.MatchOf(tables[i])+"}"), &rule)
		if got := strings.ReplaceAll(rule.Match, "$${", "${"); err != nil || got != pattern {
			t.Errorf("%s: got %q and the error %v, want %q", source.MatchOf(tables[i]), got, err, pattern)
		}
	}
}
