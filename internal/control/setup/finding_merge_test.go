package setup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source/faults"
)

func TestMergeByCause_PrintsEachCauseAndAllSkipRulesOnce(t *testing.T) {
	router, err := route.New("shop", []route.Rule{{Match: "s.named"}, {Match: "s.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	var found []kafkasync.Finding
	add := func(table string, f kafkasync.Finding) {
		f.Subject = table
		f.What = fmt.Sprintf(f.What, table)
		found = append(found, f)
	}

	skippable := func(id, what string, fix faults.Fix) kafkasync.Finding {
		return kafkasync.FindingOf(id, fix.ToRetryableFault(what).WithKind(faultkind.NoKey))
	}

	for _, table := range []string{"s.a", "s.old log", "s.named"} {
		add(table, skippable("T03", "%s has no key", faults.AdviseSkipping(router, table, "add a key")))
	}
	add("s.cache", skippable("P14", "%s is unlogged", faults.AdviseSkipping(router, "s.cache", "log it")))

	for i := range 10 {
		table := fmt.Sprint("s.t", i)
		indexed := finding.Error("T03", "%s has an index", "why", fmt.Sprintf("ALTER %d; -- remark", i))
		indexed.SQL = fmt.Sprintf("ALTER %d;", i)

		add(table, indexed)
		add(table, finding.Warning("M22", fmt.Sprintf(`column "c%d" of %%s folds`, i), "why", fmt.Sprint("fix ", i)))
	}
	found = append(found, finding.OK("P01", "fine"), finding.OK("P01", "fine too"))

	var got []string
	for _, f := range MergeByCause(inPipeline("shop", found), true) {
		got = append(got, f.ID+" "+f.What+"\n"+f.Fix)
	}

	const likewise = "likewise: s.t1, s.t2, s.t3, s.t4, s.t5, s.t6, s.t7, s.t8 and 1 more\n"
	want := []string{
		"T03 s.a has no key\nlikewise: s.named, s.old log\n" +
			"to skip what cannot be published, put these rules first under the pipeline's tables, and restart:\n" +
			"  - {match: s.a, skip: true}\n  - {match: s.cache, skip: true}\n  - {match: 's.old log', skip: true}\n" +
			"or, to publish a table: add a key",
		"P14 s.cache is unlogged\nuse the skip rules above\nor, to publish a table: log it",
		"T03 s.t0 has an index\n" + likewise +
			"ALTER 0;\nALTER 1;\nALTER 2;\nALTER 3;\nALTER 4;\nALTER 5;\nALTER 6;\nALTER 7;\nALTER 8;\nALTER 9; -- remark",
		"M22 column \"c0\" of s.t0 folds\n" + likewise + "fix 0\nfix 1\nfix 2\n-- and 7 more, which 'kafkasync check --all' lists",
		"P01 fine\n",
		"P01 fine too\n",
	}
	if got, want := strings.Join(got, "\n\n"), strings.Join(want, "\n\n"); got != want {
		t.Errorf("got\n%s\n\nwant\n%s", got, want)
	}
}

func TestMergeByCause_GoesByFieldsWhateverTheWording(t *testing.T) {
	tests := []struct {
		name   string
		a, b   kafkasync.Finding
		merges bool
	}{
		{"one consequence", kafkasync.Finding{Why: "x", What: "one"}, kafkasync.Finding{Why: "x", What: "two"}, true},
		{"one kind", kafkasync.Finding{Kind: "k", What: "one"}, kafkasync.Finding{Kind: "k", What: "two"}, true},
		{"two consequences", kafkasync.Finding{Why: "x"}, kafkasync.Finding{Why: "y"}, false},
		{"two kinds", kafkasync.Finding{Why: "x", Kind: "k"}, kafkasync.Finding{Why: "x", Kind: "l"}, false},
		{"two checks", kafkasync.Finding{Why: "x", ID: "K02"}, kafkasync.Finding{Why: "x", ID: "K03"}, false},
		{"unknown errors", kafkasync.Finding{What: "one"}, kafkasync.Finding{What: "two"}, false},
	}

	for _, tt := range tests {
		tt.a.Subject, tt.b.Subject = "books", "authors"
		if got := MergeByCause(inPipeline("", []kafkasync.Finding{tt.a, tt.b}), true); (len(got) == 1) != tt.merges {
			t.Errorf("%s: got %+v, want merged=%v", tt.name, got, tt.merges)
		}
	}
}
