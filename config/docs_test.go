package config_test

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

var yamlBlock = regexp.MustCompile("(?s)```yaml\n(.*?)```")

// The example in the manual must be accepted as it is, and also with its second database instead of
// the first.
func TestParse_AcceptsExamplesInDocs(t *testing.T) {
	pages, err := filepath.Glob("../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, page := range append(pages, "../README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for i, block := range yamlBlock.FindAllStringSubmatch(string(text), -1) {
			file := block[1]
			if !strings.Contains(file, "pipelines:") {
				continue // an example for another program
			}
			if !strings.Contains(file, "kafka:") {
				file = "kafka: {brokers: [127.0.0.1:9092]}\n" + file
			}
			name := fmt.Sprintf("%s, block %d", page, i+1)
			files[name] = file
			before, _, _ := strings.Cut(file, "      postgres:\n")
			if _, after, found := strings.Cut(file, "      # mysql:"); found {
				files[name+", MySQL"] = before + strings.ReplaceAll("\n      # mysql:"+after, "\n      # ", "\n      ")
			}
		}
	}
	if len(files) < 4 {
		t.Errorf("got %d files, want those of README.md, configuration.md (two) and mysql.md", len(files))
	}
	for name, file := range files {
		if cfg, err := config.Parse(name, []byte(file), exampleVariable); err != nil {
			t.Error(err)
		} else if cfg.StoresProblem != nil {
			t.Error(cfg.StoresProblem)
		}
	}
}

// exampleVariable gives every environment variable of the manual a plausible value.
func exampleVariable(name string) (string, bool) {
	values := map[string]string{"KAFKASYNC_LISTEN": "127.0.0.1:7480", "SEARCH_URL": "http://127.0.0.1:9200"}
	return cmp.Or(values[name], "secret"), true
}
