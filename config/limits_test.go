package config_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Each of these files once took minutes, or would have.
func TestParse_RejectsPathologicalFiles(t *testing.T) {
	tier.Set(t, tier.Control)

	var columns, rules strings.Builder
	for i := range 1100 {
		fmt.Fprintf(&columns, "c%d,", i)
		fmt.Fprintf(&rules, ", {match: a.t%d, ignore: *c}", i)
	}
	aliases := withRules("{match: a.b, ignore: &c [" + columns.String() + "]}" + rules.String())

	for name, tt := range map[string]struct{ file, want string }{
		"nested lists":  {"a: " + strings.Repeat("[", 200_000) + strings.Repeat("]", 200_000), "nests more than 100 levels"},
		"many problems": {"pipelines: [" + strings.Repeat("[],", 20_000) + "]", "must be a mapping"},
		"aliases":       {aliases, "more than a million values"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := parse(tt.file)

			problems, ok := errors.AsType[config.Problems](err)
			if !ok {
				t.Fatalf("got %.300v, want problems", err)
			}

			text := err.Error()
			if !strings.Contains(text, tt.want) {
				t.Errorf("got %.300s, want %q", text, tt.want)
			}
			if len(problems) > 100 || len(text) > 100_000 {
				t.Errorf("got %d problems in %d bytes, want at most 100 in 100,000", len(problems), len(text))
			}
		})
	}
}

func TestLoad_RejectsInfinitelyLongFile(t *testing.T) {
	_, err := config.Load("/dev/zero")

	expectError(t, "loading", err, "larger than 1 MiB")
}

func BenchmarkParse_ManyRules(b *testing.B) {
	for _, n := range []int{2500, 10_000} {
		var rules strings.Builder
		for i := range n {
			fmt.Fprintf(&rules, ", {match: a.t%d}", i)
		}

		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				if _, err := parse(withRules("{match: a.b}" + rules.String())); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
