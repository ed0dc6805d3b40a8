package systemd_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/systemd"
)

func TestParseEnvironment_ReadsValuesAsSystemd(t *testing.T) {
	for text, want := range map[string]string{
		"A=x":                  "x",
		"A=":                   "",
		"  A = x y \r\n":       "x y",
		"A=x\nA=y\n":           "y",
		`A='a\b "$c" #'`:       `a\b "$c" #`,
		`A="a\"\$\\\n'"`:       `a"$\\n'`,
		"A='x\ny'":             "x\ny",
		"A=x\\\ny":             "xy",
		`A=x\ `:                "x ",
		`A='x' "y"z'`:          "xyz'",
		"A=$HOME":              "$HOME",
		"A='x' # comment":      "x# comment",
		"# A=y\n; A=z\n\nA=x#": "x#",
	} {
		env := systemd.ParseEnvironment(text)

		if got := env.Variables; len(got) != 1 || got["A"] != want || len(env.Ignored) > 0 {
			t.Errorf("%q: got %+v, want A=%q", text, env, want)
		}
	}
}

func TestParseEnvironment_FindsWhatOnlyShellsUnderstand(t *testing.T) {
	got := systemd.ParseEnvironment("A='1\n2'\nexport B=x\nC=y # why\nD=a#b\nset -a\nE='z' # why\n")

	if want := []int{3, 6}; !reflect.DeepEqual(got.Ignored, want) {
		t.Errorf("ignored lines: got %v, want %v", got.Ignored, want)
	}
	if want := []string{"C", "E"}; !reflect.DeepEqual(got.Commented, want) {
		t.Errorf("values with a comment: got %v, want %v", got.Commented, want)
	}
}

func FuzzParseEnvironment(f *testing.F) {
	for _, seed := range []string{"", "A='x", "A=\"\\", "=\n\\\n", "a`$\"'\n#"} {
		f.Add(seed)
	}
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")

	f.Fuzz(func(t *testing.T, text string) {
		systemd.ParseEnvironment(text) // ends, and does not panic

		got := systemd.ParseEnvironment(`A="` + quote.Replace(text) + "\"\nB=b").Variables
		if want := map[string]string{"A": text, "B": "b"}; !reflect.DeepEqual(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
