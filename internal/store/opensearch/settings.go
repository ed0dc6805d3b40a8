package opensearch

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// maxSettingsBytes limits the size of the settings file, because the engine keeps the settings in
// its cluster state, on every node. The limit leaves room for inline synonyms.
const maxSettingsBytes = 16 << 20

// readSettings returns the settings file without whitespace and with sorted keys, so that
// reformatting the file does not start a reindex.
func readSettings(cfg Config) ([]byte, error) {
	if cfg.Settings == "" {
		return []byte("{}"), nil
	}

	file, err := os.Open(cfg.Settings)
	if err != nil {
		return nil, fmt.Errorf("reading the settings of index %s: %w", cfg.Index, err)
	}
	text, err := io.ReadAll(io.LimitReader(file, maxSettingsBytes+1))
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("reading the settings of index %s: %w", cfg.Index, err)
	}

	what := fmt.Sprintf("the settings of index %s in %s", cfg.Index, cfg.Settings)
	if len(text) > maxSettingsBytes {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("%s are larger than %d MiB", what, maxSettingsBytes>>20),
			Fix: "check that the store's settings key names the right file; " +
				"if it has long synonym lists, move them to a file on the engine's nodes (synonyms_path)",
		}
	}

	settings, err := decodeObject(textfile.Decode(text))
	if err != nil {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  what + " are not a JSON object",
			Err:   err,
			Fix:   `the file must contain the body of a create index request: {"settings": {...}, "mappings": {"properties": {...}}}`,
		}
	}
	return json.Marshal(settings)
}

// decodeObject decodes a JSON object, and preserves its numbers exactly.
func decodeObject(text []byte) (map[string]any, error) {
	object := map[string]any{}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&object); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			before := text[:min(max(syntax.Offset-1, 0), int64(len(text)))]
			return nil, fmt.Errorf("line %d: %w", 1+bytes.Count(before, []byte("\n")), err)
		}
		return nil, err
	}

	if d.More() || object == nil {
		return nil, errors.New("the file must contain a single JSON object, with nothing after the object")
	}
	return object, nil
}

// ensureChildObject returns the object under a key, and creates the object if it is missing.
func ensureChildObject(of map[string]any, key string) map[string]any {
	inner, ok := of[key].(map[string]any)
	if !ok {
		inner = map[string]any{}
		of[key] = inner
	}
	return inner
}

// Settings returns the content of the settings file, without whitespace and with sorted keys. Any
// change to this text starts a reindex, so it excludes what kafkasync adds itself, such as the
// dynamic templates for column types.
func (ix *Index) Settings() string { return string(ix.settings) }

// AliasesInSettings returns the names of the aliases that the settings file lists, sorted.
func (ix *Index) AliasesInSettings() []string {
	return slices.Sorted(maps.Keys(ensureChildObject(ix.buildCreateIndexBody(), "aliases")))
}

// buildCreateIndexBody returns the body of a create index request, built from the settings file.
// The file may be a saved response to GET /index. Such a response is nested under the index's name,
// and includes entries that the engine and kafkasync have added.
func (ix *Index) buildCreateIndexBody() map[string]any {
	body, _ := decodeObject(ix.settings) // readSettings has validated it
	for key, value := range body {
		inner, ok := value.(map[string]any)
		if ok && len(body) == 1 && !isCreateIndexKey(key) && slices.ContainsFunc(slices.Collect(maps.Keys(inner)), isCreateIndexKey) {
			body = inner
			delete(ensureChildObject(body, "aliases"), key+writeSuffix)
			break
		}
	}

	dropGeneratedSettings(ensureChildObject(body, "settings"), "")
	maps.DeleteFunc(ensureChildObject(body, "aliases"), func(name string, _ any) bool {
		return strings.HasPrefix(name, ix.indexName("")) && strings.HasSuffix(name, writeSuffix)
	})

	mappings := ensureChildObject(body, "mappings")
	if templates, ok := mappings["dynamic_templates"].([]any); ok {
		mappings["dynamic_templates"] = slices.DeleteFunc(templates, isColumnTypeTemplate)
	}
	return body
}

func isCreateIndexKey(key string) bool {
	return key == "settings" || key == "mappings" || key == "aliases"
}

// dropGeneratedSettings removes the settings that apply only to the index from which they were
// copied, such as uuid and creation_date. Keys may be nested or dotted, with or without "index.".
func dropGeneratedSettings(settings map[string]any, path string) {
	generated := []string{
		"uuid", "history.uuid", "creation_date", "creation_date_string", "provided_name", "version", "resize", "shrink", "blocks",
		"verified_before_close", "verified_read_only", "routing.allocation.initial_recovery", "remote_store",
	}

	for key, value := range settings {
		name := strings.TrimPrefix(path+key+".", "index.")
		if slices.ContainsFunc(generated, func(prefix string) bool { return strings.HasPrefix(name, prefix+".") }) {
			delete(settings, key)
		} else if inner, ok := value.(map[string]any); ok {
			dropGeneratedSettings(inner, name)
		}
	}
}

// BooleanFields returns the fields that the settings file maps as boolean. MySQL and MariaDB return
// booleans as numbers, which the engine rejects.
func (ix *Index) BooleanFields() (names []string) {
	for name, field := range ensureChildObject(ensureChildObject(ix.buildCreateIndexBody(), "mappings"), "properties") {
		if field, ok := field.(map[string]any); ok && field["type"] == "boolean" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
