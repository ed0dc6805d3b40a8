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
	aliases := "kafka: {brokers: [127.0.0.1:9092]}\npipelines:\n  - name: shop\n    source: {postgres: {url: 'postgres://cdc@db/shop'}}\n" +
		"    tables: [{match: a.b, ignore: &c [" + columns.String() + "]}" + rules.String() + "]"
	for name, tt := range map[string]struct{ file, want string }{
		"nested lists":  {"a: " + strings.Repeat("[", 200_000) + strings.Repeat("]", 200_000), "nests more than 100 levels"},
		"many problems": {"pipelines: [" + strings.Repeat("[],", 20_000) + "]", "must be a mapping"},
		"aliases":       {aliases, "more than a million values"},
	} {
		t.Run(name, func(t *testing.T) {
			var problems config.Problems
			_, err := config.Parse("f.yaml", []byte(tt.file), nil)
			if !errors.As(err, &problems) || !strings.Contains(err.Error(), tt.want) || len(problems) > 100 || len(err.Error()) > 100_000 {
				t.Errorf("got %d problems, %.300v, want at most 100 short ones, and %q", len(problems), err, tt.want)
			}
		})
	}
}

func TestLoad_RejectsInfinitelyLongFile(t *testing.T) {
	if _, err := config.Load("/dev/zero"); err == nil || !strings.Contains(err.Error(), "larger than 1 MiB") {
		t.Errorf("got %v, want the size limit", err)
	}
}
