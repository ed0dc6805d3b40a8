package migration

import (
	"cmp"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
)

// A column's values can change without a rewrite of its table: by a cast between binary-compatible
// types, or by ALTER TYPE on an enum or a composite type, however deeply it is nested in domains,
// arrays and ranges. So a type is described by its structure and labels, and not by its name, whose
// change alters no value.

// firstUserOID exceeds the OIDs of all that initdb has created.
const firstUserOID = 16384

// userType is a type that is not built in. Neither field depends on what the type is called.
type userType struct {
	OID  uint32
	Name string // of a domain's base type; for an enum, an array and the like, just that word
	// Labels has one entry for each enum label and each composite type inside the type.
	Labels       []string
	LabelsByXmin map[string]string // see observed
}

// userTypesSQL describes types. A label is the OID of its row and its text, which also reveals
// labels that were swapped. The row's xmin changes when Postgres renumbers the labels.
const userTypesSQL = `WITH RECURSIVE part (root, oid, is_outermost) AS (
		SELECT oid, oid, true FROM unnest($1::oid[]) asked (oid)
		UNION
		SELECT p.root, inside.oid, p.is_outermost AND t.typtype = 'd'
		FROM part p JOIN pg_type t ON t.oid = p.oid CROSS JOIN LATERAL (
			SELECT t.typbasetype UNION ALL SELECT t.typelem
			UNION ALL SELECT rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
			UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0) inside (oid)
		WHERE inside.oid <> 0)
	SELECT p.root,
		max(CASE WHEN t.oid < 16384 THEN format_type(t.oid, -1) WHEN t.typcategory = 'A' THEN 'array'
			WHEN t.typtype = 'b' THEN t.typname::text WHEN t.typtype = 'e' THEN 'enum' WHEN t.typtype = 'c' THEN 'composite'
			ELSE 'range' END) FILTER (WHERE p.is_outermost AND t.typtype <> 'd'),
		array_agg(DISTINCT l.label ORDER BY l.label) FILTER (WHERE l.label IS NOT NULL),
		json_object_agg(l.by_xmin, l.label) FILTER (WHERE l.by_xmin IS NOT NULL)
	FROM part p JOIN pg_type t ON t.oid = p.oid LEFT JOIN LATERAL (
		SELECT concat(e.oid, '=', e.enumlabel), concat(e.oid, '/', e.xmin) FROM pg_enum e WHERE e.enumtypid = t.oid
		UNION ALL
		SELECT string_agg(concat(attnum, ' ', attname), ',' ORDER BY attnum), NULL
		FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped) l (label, by_xmin) ON true
	GROUP BY p.root`

// withCurrentLabels returns a stored definition with its enum labels as userTypesSQL spells them.
func (o *observed) withCurrentLabels(stored *definition.Table) *definition.Table {
	t := stored.Clone()
	for i := range t.Columns {
		c := &t.Columns[i]
		c.Labels = slicesx.Map(c.Labels, func(label string) string { return cmp.Or(o.labelsByXmin[label], label) })
	}
	return t
}

// typeModifier matches the length or precision in what format_type prints, and a numeric's scale.
var typeModifier = regexp.MustCompile(`\((\d+)(,-?\d+)?\)`)

// sizedType is a type, taken apart.
type sizedType struct {
	family string
	size   int    // the length or precision; math.MaxInt if there is no limit
	scale  string // "" without a size
}

// timeType matches the types that have fractions of a second. They keep six digits by default, and
// at most.
var timeType = regexp.MustCompile(`^(time|timestamp|interval)\b`)

const timeDigits = 6

func parseType(name string) sizedType {
	t := sizedType{family: typeModifier.ReplaceAllString(name, ""), size: math.MaxInt}
	if modifier := typeModifier.FindStringSubmatch(name); modifier != nil {
		t.size, _ = strconv.Atoi(modifier[1]) // the server limits it to 32 bits
		t.scale = modifier[2]
	} else if timeType.MatchString(name) {
		t.size = timeDigits
	}

	if t.family == "character varying" || t.family == "citext" {
		t.family = "text"
	}
	return t
}

// convert implements definition.Converter. It knows only what Postgres does without rewriting the
// table, because a rewrite is a gap in any case.
func convert(from, to string) definition.Conversion {
	was, is := parseType(from), parseType(to)

	element := strings.TrimSuffix(is.family, "[]")
	isPadded := element == "character" || element == "bit"
	keepsScale := is.scale == was.scale || is.size == math.MaxInt

	if was.family == is.family && is.size >= was.size && keepsScale && !isPadded {
		return definition.KeepsText
	}
	return definition.ChangesValues
}
