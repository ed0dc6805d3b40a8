package config_test

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// secret must not appear in any problem, not even in part.
const secret = "hunter2-secret"

func TestProblems_MatchGoldenFiles(t *testing.T) {
	files, err := filepath.Glob("testdata/problems/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("got %d files and %v, want the golden files", len(files), err)
	}

	for _, file := range files {
		name := filepath.Base(file)
		t.Run(name, func(t *testing.T) {
			_, err := config.Parse(name, []byte(readText(t, file)), env("SECRET", secret, "EMPTY", ""))
			var problems config.Problems
			if !errors.As(err, &problems) {
				t.Fatalf("got %v, want problems", err)
			}

			got := problems.Error() + "\n"
			if strings.Contains(got, "hunter2") || strings.Contains(got, "secret-with") {
				t.Errorf("got:\n%s\nwant no secret", got)
			}

			golden := strings.TrimSuffix(file, ".yaml") + ".txt"
			if *update {
				if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}

			if want := readText(t, golden); got != want {
				t.Errorf("got:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}
