package config_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3" // standard YAML, as editors read it

	"github.com/kafkasync/kafkasync/config"
)

const schemaFile = "kafkasync.schema.json"

// allKeys returns the manual's example with all keys.
func allKeys(t *testing.T) string {
	return yamlBlock.FindStringSubmatch(readText(t, "../docs/reference/configuration.md"))[1]
}

// keyDescriptions returns the commented lines of allKeys, by the path of their key.
func keyDescriptions(t *testing.T) map[string]string {
	text := allKeys(t)
	file, err := parser.ParseBytes([]byte(text), 0)
	if err != nil {
		t.Fatal(err)
	}

	lines := strings.Split(text, "\n")
	listIndex := regexp.MustCompile(`\[\d+\]`)
	descriptions := map[string]string{}
	for _, node := range ast.FilterFile(ast.MappingValueType, file) {
		key := node.(*ast.MappingValueNode).Key
		line := strings.TrimLeft(lines[key.GetToken().Position.Line-1], " -")
		if strings.HasPrefix(line, key.GetToken().Value+":") && strings.Contains(line, " # ") {
			path := listIndex.ReplaceAllString(strings.TrimPrefix(key.GetPath(), "$."), "[0]")
			descriptions[path] = strings.Join(strings.Fields(line), " ")
		}
	}
	return descriptions
}

func TestSchema_MatchesParserAndManual(t *testing.T) {
	want := config.GenerateSchema(t, keyDescriptions(t))
	if *update {
		if err := os.WriteFile(schemaFile, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	if readText(t, schemaFile) != want {
		t.Errorf("got an outdated %s, want the generated one: run go test ./config -run TestSchema -update", schemaFile)
	}

	manual := allKeys(t)
	for _, key := range config.KeyNames() {
		if !regexp.MustCompile(`\b` + key + `\b`).MatchString(manual) {
			t.Errorf(`got no %s under "All keys" in docs/reference/configuration.md, want every key`, key)
		}
	}
}

func schemaValidator(t *testing.T) func(file string) error {
	schema, err := jsonschema.NewCompiler().Compile(schemaFile)
	if err != nil {
		t.Fatal(err)
	}

	return func(file string) error {
		var value any
		if err := yaml.Unmarshal([]byte(file), &value); err != nil {
			return err
		}
		return schema.Validate(value)
	}
}

func TestSchema_AcceptsExamples(t *testing.T) {
	validate := schemaValidator(t)
	for name, file := range exampleFiles(t) {
		if err := validate(file); err != nil {
			t.Errorf("%s: got %v, want a valid file", name, err)
		}
	}
}

func TestSchema_RejectsEveryMisspeltKey(t *testing.T) {
	validate := schemaValidator(t)

	// The keys under touches are the user's own names.
	file := regexp.MustCompile(` # .*|touches:.*\n.*`).ReplaceAllString(allKeys(t), "")
	keys := regexp.MustCompile(`\w+:\s`).FindAllStringIndex(file, -1)
	if err := validate(file); err != nil || len(keys) < 70 {
		t.Fatalf("got %d keys and %v, want a valid file with all keys", len(keys), err)
	}

	for _, at := range keys {
		if validate(file[:at[0]]+"x"+file[at[0]:]) == nil {
			t.Errorf("x%s: got no error, want one", file[at[0]:at[1]])
		}
	}
}

func TestSchema_JudgesValuesLikeParser(t *testing.T) {
	validate := schemaValidator(t)

	for _, c := range []struct {
		from, to string
		valid    bool
	}{
		{"bigint: number", "bigint: text", false},
		{"backfill: all", "backfill: off", true},
		{"backfill: all", "backfill: none", false},
		{"format: json", "format: avro", true},
		{"format: json", "format: xml", false},
		{"skip: true", "skip: yes", true},
		{"skip: true", "skip: 2", false},
		{"backfill_rate: 20000", "backfill_rate: max", true},
		{"store_connections: 3", "store_connections: ${N}", true},
		{"store_connections: 3", "store_connections: 65", false},
		{"brokers: [127.0.0.1:9092]", "brokers: a:9092,b:9092", true},
		{"payload: [id]", "payload: [id, {sku: code}]", true},
		{"payload: [id]", "payload: id", false},
		{"index: products", "", false},
		{"# redis:", "redis:", false},
	} {
		file := strings.Replace(allKeys(t), c.from, c.to, 1)

		cfg, err := config.Parse("", []byte(file), func(string) (string, bool) { return "4", true })
		if err == nil {
			err = cfg.StoresProblem
		}
		if (err == nil) != c.valid {
			t.Errorf("%q for %q: got %v from the parser, want valid: %t", c.to, c.from, err, c.valid)
		}

		if err := validate(file); (err == nil) != c.valid {
			t.Errorf("%q for %q: got %v from the schema, want valid: %t", c.to, c.from, err, c.valid)
		}
	}
}
