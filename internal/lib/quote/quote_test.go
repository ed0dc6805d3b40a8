package quote_test

import (
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/goccy/go-yaml"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/quote/quotetest"
)

func TestQuote_WritesTheUsualForms(t *testing.T) {
	for _, tt := range [][2]string{
		{quote.Shell("public.products"), "public.products"},
		{quote.Shell("0-1-7,1-2-9"), "0-1-7,1-2-9"},
		{quote.Shell("public.*"), "'public.*'"},
		{quote.Shell("=ls"), "'=ls'"},
		{quote.Shell(""), "''"},
		{quote.Flag("--group", "-x"), "--group=-x"},
		{quote.Kafkasync("gap close", "shop", "a.b").WithFlagIf(true, "--yes").String(), "kafkasync gap close shop a.b --yes"},
		{quote.Kafkasync("store explain", "s", "-7").WithFlagIf(true, "--repair").String(), "kafkasync store explain --repair -- s -7"},
		{quote.PostgresName("public", `a"b\`), `"public"."a""b\"`},
		{quote.PostgresName("a\n\\"), `U&"a\000A\\"`},
		{quote.PostgresText("it's"), "'it''s'"},
		{quote.PostgresText("a\n\\'"), `E'a\x0A\\'''`},
		{quote.Conninfo(`a b'\`), `'a b\'\\'`},
		{quote.MySQLAccount("cdc", "%"), "'cdc'@'%'"},
		{quote.MySQLAccount(`a\`, "%"), "`a\\`@`%`"},
		{quote.MySQLAllTables("a_%"), "`a_\\%`.*"},
		{quote.Name("public.products"), "public.products"},
		{quote.ConfigList([]string{"id", "null", "${HOME}"}), "[id, 'null', '$${HOME}']"},
		{quote.Mask("the table's 'a; b', E'c' and users' `d\ne`"), "the table's '__ _', E'_' and users' `___`"},
	} {
		if got, want := tt[0], tt[1]; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func addNames(f *testing.F) {
	for _, name := range append(quotetest.Names(), "", "a\n\n", "-\t%d", "\xff", "a\x00", "\u202e", "~", "{a,b}", "a: b") {
		f.Add(name)
	}
}

func FuzzShell(f *testing.F) {
	addNames(f)

	f.Fuzz(func(t *testing.T, text string) {
		line := "show first " + quote.Shell(text) + " " + quote.ShellString(text) + " # a remark"
		if !utf8.ValidString(line) || strings.ContainsFunc(line, unicode.IsControl) {
			t.Errorf("got %q, want printable text", line)
		}

		shells := []string{"bash", "sh"}
		if strings.HasSuffix(text, "\n") { // dash passes the escape as it is
			quotetest.Arguments(t, "sh", "show", line)
			shells = shells[:1]
		}

		want := strings.ReplaceAll(text, "\x00", "\ufffd")
		for _, shell := range shells {
			if got := quotetest.Arguments(t, shell, "show", line)[0]; !slices.Equal(got, []string{"first", want, want}) {
				t.Errorf("%s reads %s as %q, want %q", shell, line, got, want)
			}
		}
	})
}

// Code that cuts a fix must see nothing of a name, and all that follows it.
func FuzzMask(f *testing.F) {
	addNames(f)

	f.Fuzz(func(t *testing.T, text string) {
		const rest = "; the table's rule"

		for _, quoted := range []string{
			quote.Shell(text), quote.Name(text), quote.PostgresName(text), quote.PostgresText(text), quote.MySQLName(text),
		} {
			line := "run " + quoted + rest
			if name, ok := strings.CutSuffix(quote.Mask(line), rest); !ok || strings.ContainsAny(name, ";(#\n") {
				t.Errorf("got the mask %q of %q, want only the name hidden", quote.Mask(line), line)
			}
			if got := quote.Lines(line + "\n" + line); !slices.Equal(got, []string{line, line}) {
				t.Errorf("got the lines %q, want %q twice", got, line)
			}
		}
	})
}

func FuzzName(f *testing.F) {
	addNames(f)

	f.Fuzz(func(t *testing.T, text string) {
		if !utf8.ValidString(text) {
			return
		}

		var got struct{ Key []string }
		line := "{key: [" + quote.Names([]string{text, text}) + "]}"
		if err := yaml.Unmarshal([]byte(line), &got); err != nil || !slices.Equal(got.Key, []string{text, text}) {
			t.Errorf("got %q and the error %v from %s, want %q twice", got.Key, err, line, text)
		}
	})
}
