package definition_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
)

// products returns a table with a full and an empty partition.
func products() *definition.Table {
	return &definition.Table{
		Columns: []definition.Column{
			{Name: "id", ID: 1, Type: "int"},
			{Name: "name", ID: 2, Type: "int"},
			{Name: "phase", ID: 3, Type: "enum", Labels: []string{"draft", "live"}},
			{Name: "total", ID: 4, Type: "int", Expression: "2 * #1"},
		},
		Key: []int{1},
		Files: []definition.File{
			{Relation: 10, Node: 10, Attachment: 1, Filled: true},
			{Relation: 11, Node: 11, Attachment: 1},
		},
	}
}

// convertByName is a Converter whose types are named after the conversion that leads to them.
func convertByName(_, to string) definition.Conversion {
	return map[string]definition.Conversion{
		"wider":     definition.KeepsText,
		"bigint":    definition.BecomesBigint,
		"reprinted": definition.ChangesText,
	}[to]
}

// step is one statement of a migration.
type step = func(t *definition.Table)

func rename(from, to string) step {
	return func(t *definition.Table) { t.ColumnNamed(from).Name = to }
}

func retype(name, to string) step {
	return func(t *definition.Table) { t.ColumnNamed(name).Type = to }
}

func drop(name string) step {
	return func(t *definition.Table) {
		t.Columns = slices.DeleteFunc(t.Columns, func(c definition.Column) bool { return c.Name == name })
	}
}

func add(name string) step {
	return func(t *definition.Table) {
		t.Columns = append(t.Columns, definition.Column{Name: name, ID: 9, Type: "int"})
	}
}

func setKey(ids ...int) step { return func(t *definition.Table) { t.Key = ids } }

func setLabels(labels ...string) step {
	return func(t *definition.Table) { t.ColumnNamed("phase").Labels = labels }
}

// setFile replaces the file of a relation, or adds it.
func setFile(f definition.File) step {
	return func(t *definition.Table) {
		removeFile(f.Relation)(t)
		t.Files = append(t.Files, f)
	}
}

func removeFile(relation uint32) step {
	return func(t *definition.Table) {
		t.Files = slices.DeleteFunc(t.Files, func(f definition.File) bool { return f.Relation == relation })
	}
}

// migrate compares the definitions before and after each step, and returns the verdicts.
func migrate(rule definition.Rule, steps ...step) (verdicts []definition.Verdict) {
	before := products()
	for _, apply := range steps {
		after := before.Clone()
		apply(after)
		after.Inherit(before)

		verdicts = append(verdicts, definition.Compare(before, after, rule, convertByName))
		before = after
	}
	return verdicts
}

func TestCompare_HarmlessChangeNeedsNothing(t *testing.T) {
	cases := map[string][]step{
		"a renamed column":                {rename("name", "title")},
		"a renamed key column":            {rename("id", "product_id")},
		"a rename that is undone":         {rename("name", "title"), rename("title", "name")},
		"a dropped column":                {drop("name")},
		"a new column":                    {add("color")},
		"a wider type":                    {retype("id", "wider")},
		"a key that becomes a bigint":     {retype("id", "bigint")},
		"another text outside the key":    {retype("name", "reprinted")},
		"a new label between the old":     {setLabels("draft", "review", "live")},
		"a key that is dropped and added": {setKey(), setKey(1)},
		"a new empty partition":           {setFile(definition.File{Relation: 12, Node: 12})},
		"an empty partition that leaves":  {removeFile(11)},
		"a new file of an empty one":      {setFile(definition.File{Relation: 11, Node: 20, Attachment: 1})},
		"VACUUM FULL": {
			setFile(definition.File{Relation: 10, Node: 20, Attachment: 1, Filled: true, Proof: definition.Logged}),
		},
	}

	for name, steps := range cases {
		for i, got := range migrate(definition.Rule{}, steps...) {
			if !reflect.DeepEqual(got, definition.Verdict{}) {
				t.Errorf("%s, step %d: got %+v, want nothing", name, i+1, got)
			}
		}
	}
}

func TestCompare_LastStepOfChangeIsGap(t *testing.T) {
	unlogged := definition.File{Relation: 11, Node: 20, Attachment: 1, Unlogged: true}
	loaded := definition.File{Relation: 11, Node: 21, Attachment: 1, Filled: true, Proof: definition.Logged}

	cases := []struct {
		name  string
		rule  definition.Rule
		steps []step
		want  string
	}{
		{
			name:  "a replaced column",
			steps: []step{add("name_new"), drop("name"), rename("name_new", "name")},
			want:  `"name" means another`,
		},
		{name: "a column that is added again", steps: []step{drop("name"), add("name")}, want: `"name" means another`},
		{
			name:  "swapped names",
			steps: []step{rename("name", "x"), rename("total", "name")},
			want:  `"name" means another`,
		},
		{name: "a converted column", steps: []step{retype("name", "date")}, want: "the type date instead of int"},
		{name: "a renamed label", steps: []step{setLabels("draft", "public")}, want: `label of column "phase"`},
		{name: "another key", steps: []step{setKey(2)}, want: "new ids"},
		{name: "another key after none", steps: []step{setKey(), setKey(2)}, want: "new ids"},
		{name: "another text of the key", steps: []step{retype("id", "reprinted")}, want: `column "id"`},
		{
			name:  "a partition that is logged again",
			steps: []step{setFile(unlogged), setFile(loaded)},
			want:  "logged again",
		},
		{
			name:  "another expression",
			steps: []step{func(t *definition.Table) { t.ColumnNamed("total").Expression = "3 * #1" }},
			want:  "another expression",
		},
		{
			name:  "a new column in the payload",
			rule:  definition.Rule{Carried: []string{"id", "color"}},
			steps: []step{add("color")},
			want:  `the new column "color"`,
		},
		{
			name:  "a key that becomes a string",
			rule:  definition.Rule{QuotesBigints: true},
			steps: []step{retype("id", "bigint")},
			want:  `column "id"`,
		},
		{
			name:  "a partition that left and came back",
			steps: []step{setFile(definition.File{Relation: 10, Node: 10, Attachment: 2, Filled: true})},
			want:  "left the table and returned",
		},
		{
			name:  "a truncated partition",
			steps: []step{setFile(definition.File{Relation: 10, Node: 20, Attachment: 1})},
			want:  "truncated",
		},
	}

	for _, c := range cases {
		verdicts := migrate(c.rule, c.steps...)
		last := len(verdicts) - 1

		if i := slices.IndexFunc(verdicts, func(v definition.Verdict) bool { return v.Gap != "" }); i != last {
			t.Errorf("%s: got %+v, want a gap only at the last step", c.name, verdicts)
		}
		if got := verdicts[last].Gap; !strings.HasPrefix(got, source.CauseMigration) || !strings.Contains(got, c.want) {
			t.Errorf("%s: got the cause %q, want a migration with %q", c.name, got, c.want)
		}
	}
}

func TestCompare_TableOfStoresIsResentOnlyForKeysAndRewrites(t *testing.T) {
	cases := []struct {
		name    string
		change  step
		wantGap bool
	}{
		{"a converted column", retype("name", "date"), false},
		{"a partition with rows", setFile(definition.File{Relation: 12, Node: 12, Filled: true}), false},
		{"a converted key", retype("id", "date"), true},
		{"another key", setKey(2), true},
		{"a rewrite", setFile(definition.File{Relation: 10, Node: 20, Attachment: 1, Filled: true}), true},
	}

	for _, c := range cases {
		got := migrate(definition.Rule{OnlyStores: true}, c.change)[0]

		if (got.Gap != "") != c.wantGap || !got.Partitions.IsZero() {
			t.Errorf("%s: got %+v, want no partitions, and a gap: %t", c.name, got, c.wantGap)
		}
	}
}
