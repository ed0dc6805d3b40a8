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

// exampleFiles returns the config files of the manual, the examples and the deployments. The
// manual's full example also appears with its second database instead of the first.
func exampleFiles(t *testing.T) map[string]string {
	t.Helper()

	pages, err := filepath.Glob("../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}

	files := map[string]string{}
	for _, page := range append(pages, "../README.md") {
		for i, block := range yamlBlock.FindAllStringSubmatch(readText(t, page), -1) {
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

	examples, _ := filepath.Glob("../examples/*/kafkasync*.yaml")
	for _, path := range append(examples, "../deploy/compose/kafkasync.yaml") {
		files[path] = readText(t, path)
	}

	manifest := readText(t, "../deploy/kubernetes/kafkasync.yaml")
	files["the ConfigMap"] = regexp.MustCompile(`(?s)kafkasync.yaml: \|\n(.*?)\n---`).FindStringSubmatch(manifest)[1]
	return files
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestParse_AcceptsExamplesInDocs(t *testing.T) {
	for name, file := range exampleFiles(t) {
		if strings.HasPrefix(name, "../examples/") { // their own tests run them, with their variables
			continue
		}

		cfg, err := config.Parse(name, []byte(file), exampleVariable)
		if err == nil {
			err = cfg.StoresProblem
		}
		if err != nil {
			t.Errorf("got %v, want a valid example", err)
		}
	}
}

// exampleVariable gives every environment variable of the manual a plausible value.
func exampleVariable(name string) (string, bool) {
	values := map[string]string{"KAFKASYNC_LISTEN": "127.0.0.1:7480", "SEARCH_URL": "http://127.0.0.1:9200"}
	return cmp.Or(values[name], "secret"), true
}
