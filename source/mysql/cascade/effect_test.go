package cascade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

// orderOf parses "id state listing", in which - is NULL. It returns nil for "".
func orderOf(text string) (r row) {
	for word := range strings.FieldsSeq(text) {
		v := source.Value{Kind: source.Text, Bytes: []byte(word)}
		if word == "-" {
			v = source.Value{Kind: source.Null}
		}
		r = append(r, v)
	}
	return r
}

// describeEffect returns the operation, and each column that the effect changes or does not know.
func describeEffect(c source.Change) string {
	if c.Effect.IsNone() {
		return "repeat"
	}

	text := c.Op.String()
	for i, name := range c.Table.Columns {
		was, is := c.Effect.Old[i], c.Effect.New[i]
		if c.Op == kafkasync.Created {
			was = source.Value{Kind: source.Null}
		}
		if c.Op == kafkasync.Deleted {
			is = source.Value{Kind: source.Null}
		}

		if was.Kind == source.Absent || is.Kind == source.Absent {
			text += " " + name + "?"
		} else if !was.Equal(is) {
			text += fmt.Sprintf(" %s>%s", was.Bytes, is.Bytes)
		}
	}
	return text
}

func TestCompare_EffectIsOnlyWhatCascadesHaveDone(t *testing.T) {
	orders := &table{
		isTracked: true,
		columns:   make([]catalog.Column, 3),
		key:       []int{0},
		published: &source.Table{Columns: []string{"id", "state", "listing"}},
	}

	for name, c := range map[string]struct {
		steps   []string // old>new
		current string
		want    []string
	}{
		"SET NULL":                {[]string{"1 open 7>1 open -"}, "1 open -", []string{"u 7>"}},
		"and then a payment":      {[]string{"1 open 7>1 open -"}, "1 paid -", []string{"u 7>", "repeat"}},
		"and then another parent": {[]string{"1 open 7>1 open -"}, "1 open 8", []string{"u listing?", "repeat"}},
		"and then the same":       {[]string{"1 open 7>1 open -"}, "1 open 7", []string{"u listing?"}},
		"and then a delete":       {[]string{"1 open 7>1 open -"}, "", []string{"d listing?", "repeat"}},
		"two updates":             {[]string{"1 open 7>1 open 8", "1 open 8>1 open 9"}, "1 open 9", []string{"u listing?", "repeat"}},
		"a delete":                {[]string{"1 open 7>"}, "", []string{"d 1> open> 7>"}},
		"two versions of it":      {[]string{"1 open 7>", "1 open ->"}, "", []string{"d 1> open> listing?", "repeat"}},
		"and the row again":       {[]string{"1 open 7>"}, "1 open 7", []string{"u id? state? listing?"}},
		"a new key":               {[]string{"1 open 7>2 open 8"}, "2 paid 8", []string{"d 1> open> 7>", "c >2 >open >8", "repeat"}},
		"which is gone":           {[]string{"1 open 7>2 open 8"}, "", []string{"d 1> open> 7>", "d id? state? listing?"}},
	} {
		var candidates []candidate
		for _, step := range c.steps {
			before, after, _ := strings.Cut(step, ">")
			old, next := orderOf(before), orderOf(after)

			candidates = append(candidates, candidate{row: old, next: next})
			if next != nil {
				candidates = append(candidates, candidate{row: next, isResult: true, isNew: !old[0].Equal(next[0])})
			}
		}

		current := slices.DeleteFunc([]row{orderOf(c.current)}, func(r row) bool { return r == nil })
		if got := slicesx.Map(orders.compare(candidates, current), describeEffect); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
