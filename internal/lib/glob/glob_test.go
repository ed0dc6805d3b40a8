package glob

import (
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestMatch_MatchesWholeText(t *testing.T) {
	tests := []struct {
		pattern, text string
		want          bool
	}{
		{"products", "products", true},
		{"products", "products2", false},
		{"products", "Products", false},
		{"shop.*", "shop.public.products", true},
		{"shop.*", "shop.", true},
		{"shop.*", "shop", false},
		{"shop.*", "workshop.x", false},
		{"*.products", "shop.public.products", true},
		{"*a*b", "xaybazb", true},
		{"*a*b", "xaybaz", false},
		{"p?", "pé", true},
		{"p?", "p", false},
		{`a\*`, "a*", true},
		{`a\*`, "ab", false},
		{`a\*`, "a", false},
		{`a\?`, "ab", false},
		{`a\b*`, `a\bc`, true},
		{"*", "", true},
		{"", "", true},
		{"", "x", false},
	}

	for _, tt := range tests {
		if got := Match(tt.pattern, tt.text); got != tt.want {
			t.Errorf("%q against %q: got %t, want %t", tt.pattern, tt.text, got, tt.want)
		}
	}
}

// A matcher that backtracks to every star would take exponential time here.
func TestMatch_IsFastWithManyStars(t *testing.T) {
	matched := make(chan bool, 1)
	go func() { matched <- Match(strings.Repeat("*a", 100)+"b", strings.Repeat("a", 10_000)) }()

	select {
	case got := <-matched:
		if got {
			t.Error("got a match, want none")
		}
	case <-time.After(time.Minute):
		t.Fatal("got no result after a minute, want one within milliseconds")
	}
}

func FuzzGlob(f *testing.F) {
	f.Add("*a?b*", "xaybazb")
	f.Add("**", "")
	f.Add("shop.*", "shop.products")

	f.Fuzz(func(t *testing.T, pattern, text string) {
		if !utf8.ValidString(pattern) || !utf8.ValidString(text) || len(pattern) > 100 {
			return
		}

		quoted := strings.NewReplacer(`\\\*`, `\*`, `\\\?`, `\?`, `\\`, `\\`, `\*`, ".*", `\?`, ".").Replace(regexp.QuoteMeta(pattern))
		want := regexp.MustCompile(`(?s)^` + quoted + `$`).MatchString(text)
		if got := Match(pattern, text); got != want {
			t.Errorf("%q against %q: got %t, want %t", pattern, text, got, want)
		}
		if got := Match(Escape(pattern), text); got != (pattern == text) {
			t.Errorf("%q against %q: got %t, want a match of only the same text", Escape(pattern), text, got)
		}
	})
}
