package opensearch

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source"
)

// columnTemplatePrefix begins the names of the dynamic templates that are derived from column
// types.
const columnTemplatePrefix = "kafkasync_column_"

func (ix *Index) columns(ctx context.Context) ([]source.ResultColumn, error) {
	if ix.client.cfg.Columns == nil {
		return nil, nil
	}
	columns, err := ix.client.cfg.Columns(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the column types for the mapping: %w", err)
	}
	return columns, nil
}

// columnNamed returns a column, or the zero value if the query has none of that name.
func columnNamed(columns []source.ResultColumn, name string) source.ResultColumn {
	if at := slices.IndexFunc(columns, func(c source.ResultColumn) bool { return c.Name == name }); at >= 0 {
		return columns[at]
	}
	return source.ResultColumn{}
}

// fieldMapping returns the mapping for a column type; "" leaves the field to the engine. Text gets
// the engine's default mapping for strings.
func fieldMapping(t source.BaseType) string {
	switch t {
	case source.TypeFloat, source.TypeDecimal:
		return `{"type": "double"}`
	case source.TypeDate, source.TypeLocalTimestamp, source.TypeTimestamp:
		return `{"type": "date"}`
	case source.TypeText, source.TypeBinary, source.TypeTime:
		return `{"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}}`
	default:
		return ""
	}
}

// addColumnTypeTemplates adds dynamic templates that map fields by their SQL type. Otherwise the
// engine would guess each type from the first value. It would map the price 10 as long, 9.90 as
// float, the text "2024-01-15" as date, and the date "0044-03-15 BC" as text.
//
// The added templates come last. The user's properties, dynamic templates and "dynamic": false
// therefore take precedence, even if they come from an index template.
func addColumnTypeTemplates(mappings map[string]any, columns []source.ResultColumn) {
	templates, _ := mappings["dynamic_templates"].([]any)
	for _, c := range columns {
		mapping, _ := decodeObject([]byte(fieldMapping(c.Type))) // nil for a type without a mapping
		template := map[string]any{"path_match": c.Name, "mapping": mapping}
		switch kind := mapping["type"]; {
		case strings.Contains(c.Name, "*"): // path_match has no way to escape it
			continue
		case kind == "double":
		case kind == "text":
			template["match_mapping_type"] = "date"
		case kind == "date" && mappings["date_detection"] != false:
			template["match_mapping_type"] = "string"
		default:
			continue
		}
		templates = append(templates, map[string]any{columnTemplatePrefix + c.Name: template})
	}

	if len(templates) > 0 {
		mappings["dynamic_templates"] = templates
	}
}

// mapTenantField makes the tenant a keyword, unless the settings file maps it. As text, a filter
// for the tenant acme would also match acme-labs.
func (ix *Index) mapTenantField(mappings map[string]any) {
	properties := ensureChildObject(mappings, "properties")
	if field := ix.client.cfg.TenantField; field != "" && properties[field] == nil {
		properties[field] = map[string]any{"type": "keyword"}
	}
}

// isColumnTypeTemplate reports whether an element of dynamic_templates is from
// addColumnTypeTemplates.
func isColumnTypeTemplate(template any) bool {
	named, _ := template.(map[string]any)
	for name := range named {
		return strings.HasPrefix(name, columnTemplatePrefix)
	}
	return false
}

// InitialIndexSettingsJSON returns the JSON of an index's settings and mappings, as a starting
// point for the user's own settings file. It maps only what the store cannot derive: vectors, and
// the integer columns that documents hold as strings. A type in this file follows no migration.
func InitialIndexSettingsJSON(quotedIntegers []string, vectors ...VectorField) string {
	var lines []string
	for _, name := range quotedIntegers {
		lines = append(lines, fmt.Sprintf("\n      %s: %s", quoteJSON(name), `{"type": "long"}`))
	}

	settings := "{}"
	for _, v := range vectors {
		lines = append(lines, fmt.Sprintf("\n      %s: %s", quoteJSON(v.Name), v.mapping()))
		if !v.Elasticsearch {
			settings = `{"index.knn": true}`
		}
	}

	return "{\n  \"settings\": " + settings + ",\n  \"mappings\": {\n    \"properties\": {" + strings.Join(lines, ",") + "\n    }\n  }\n}\n"
}

// CheckMapping implements target.MappingChecker. It looks at the index that searches use, if
// kafkasync has created that index.
func (ix *Index) CheckMapping(ctx context.Context) ([]kafkasync.Finding, error) {
	live, err := ix.indexesBehindAlias(ctx)
	if err != nil {
		return nil, err
	}
	if len(live) == 0 {
		return ix.unmappedVectorWarnings(), nil
	}

	columns, err := ix.columns(ctx)
	if err != nil {
		return nil, err
	}

	var found []kafkasync.Finding
	for _, index := range live {
		found = append(found, ix.unsearchableVectorWarnings(index)...)
		found = append(found, ix.narrowedAliasWarnings(index)...)

		for _, c := range columns {
			mapped := index.field(c.Name).Type
			what := fmt.Sprintf("the index %s maps the field %q as %s, ", index.name, c.Name, mapped)

			switch {
			case !index.isCreatedByKafkasync():
			case ix.pinsDecimalAsInteger(index, c):
				found = append(found, finding.Warning(finding.IndexMappings, what+"but the column can contain fractional values",
					"filters, sorting and aggregations ignore the fraction: for example, they treat 9.90 as 9",
					`map the field as {"type": "double"} in the settings file; or cast the column to an integer in the query`))
			case c.Tenant && mapped == "text":
				found = append(found, finding.Warning(finding.IndexMappings, what+"but it names the tenant",
					"a filter for the tenant acme also matches the documents of acme-labs",
					`map the field as {"type": "keyword"} in the settings file`))
			}
		}
	}
	return found, nil
}

// pinsDecimalAsInteger reports whether the user maps a column with fractions as an integer, in the
// settings file or in an index template. No reindex would change that type.
func (ix *Index) pinsDecimalAsInteger(index *indexInfo, c source.ResultColumn) bool {
	mapped := index.field(c.Name).Type
	if c.Type != source.TypeFloat && c.Type != source.TypeDecimal || !isInteger(mapped) {
		return false
	}

	inFile := ensureChildObject(ensureChildObject(ix.buildCreateIndexBody(), "mappings"), "properties")
	return ensureChildObject(inFile, c.Name)["type"] == mapped || index.hasColumnTypeTemplate(c.Name)
}

func isInteger(fieldType string) bool {
	return slices.Contains([]string{"long", "integer", "short", "byte", "unsigned_long"}, fieldType)
}

// hasColumnTypeTemplate reports whether the index has the dynamic template that
// addColumnTypeTemplates generates from the column's SQL type.
func (i *indexInfo) hasColumnTypeTemplate(column string) bool {
	return slices.ContainsFunc(i.Mappings.Templates, func(named map[string]any) bool { return named[columnTemplatePrefix+column] != nil })
}
