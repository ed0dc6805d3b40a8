package e2e_test

import (
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

// What a newcomer copies must work.
func TestReadme_ConfigExamplesAreValidAndShort(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}

	wants := []struct{ lines, rules, stores int }{{14, 2, 0}, {16, 0, 1}}
	blocks := strings.Split(string(readme), "```yaml\n")[1:]
	if len(blocks) != len(wants) {
		t.Fatalf("got %d files in README.md, want one without a store and one with", len(blocks))
	}

	for i, want := range wants {
		file, _, _ := strings.Cut(blocks[i], "```")
		if lines := strings.Count(file, "\n"); lines > want.lines {
			t.Errorf("file %d: got %d lines, want at most %d", i+1, lines, want.lines)
		}

		cfg, err := config.Parse("README.md", []byte(file), func(name string) (string, bool) {
			return "a-secret-that-is-long-enough", name == "PGPASSWORD" || name == "KAFKASYNC_TOKEN"
		})
		if err != nil {
			t.Fatal(err)
		}

		if cfg.StoresProblem != nil {
			t.Fatal(cfg.StoresProblem)
		}
		if cfg.HTTP.Token == "" {
			t.Errorf("file %d: got no http.token, want one, because a node refuses commands without it", i+1)
		}
		if len(cfg.Pipelines) != 1 || len(cfg.Pipelines[0].Rules) != want.rules || len(cfg.Stores) != want.stores {
			t.Errorf("file %d: got %+v and %+v, want one pipeline with %d rules, and %d stores",
				i+1, cfg.Pipelines, cfg.Stores, want.rules, want.stores)
		}
	}
}
