package config

import (
	"slices"
	"strings"

	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/token"
)

// escapedTab stands for a tab within a value during lexing. See isReservedNoncharacter.
const escapedTab = '\ufdd6'

// lexKeepingTabs returns the tokens of a file, with escapedTab for the tabs within values. The lexer
// (goccy/go-yaml 1.19.2) drops those from unquoted text, and misreads them in double quotes.
//
// Within a line, YAML separates tokens by tabs as it does by spaces. So the file is lexed with
// spaces first: a tab is part of a value unless a token begins after it.
func lexKeepingTabs(source string) token.Tokens {
	spaced := replaceInnerTabs(source, func(_, _, _ int) rune { return ' ' })
	plain := lexer.Tokenize(spaced)
	if spaced == source || plain.InvalidToken() != nil {
		return plain
	}

	byLine := map[int]token.Tokens{}
	for _, tk := range plain {
		byLine[tk.Position.Line] = append(byLine[tk.Position.Line], tk)
	}

	kept := lexer.Tokenize(replaceInnerTabs(source, func(line, tab, next int) rune {
		separates := func(tk *token.Token) bool {
			// After a tag, the lexer's columns are too low by one.
			column := tk.Position.Column
			isHeader := tk.Type == token.LiteralType || tk.Type == token.FoldedType
			return column == next || column == next-1 || isHeader && column < tab
		}

		if slices.ContainsFunc(byLine[line], separates) {
			return ' '
		}
		return escapedTab
	}))

	for i, tk := range plain {
		if i >= len(kept) || kept[i].Type != tk.Type || strings.ReplaceAll(kept[i].Value, string(escapedTab), " ") != tk.Value {
			return token.Tokens{token.Invalid("a tab cannot be read here; replace it with spaces", "", tk.Position)}
		}
	}
	return kept
}

// replaceInnerTabs replaces each tab that has text on both sides in its line. The callback gets the
// line, and the columns of the tab and of the next text. All begin at 1.
func replaceInnerTabs(source string, replacement func(line, tab, next int) rune) string {
	lines := strings.Split(source, "\n")

	for i, line := range lines {
		chars := []rune(line)
		indentation := len(line) - len(strings.TrimLeft(line, " \t"))
		next := 0

		for column := len(chars); column > indentation; column-- {
			switch c := chars[column-1]; {
			case c != ' ' && c != '\t':
				next = column
			case c == '\t' && next > 0:
				chars[column-1] = replacement(i+1, column, next)
			}
		}
		lines[i] = string(chars)
	}
	return strings.Join(lines, "\n")
}
