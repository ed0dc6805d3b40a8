package setup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source/faults"
)

func TestMergeByCause_PrintsEachCauseAndAllSkipRulesOnce(t *testing.T) {
	router, err := route.New("shop", []route.Rule{{Match: "s.named"}, {Match: "s.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	tables := tableSet{}
	var found []kafkasync.Finding
	add := func(table string, f kafkasync.Finding) {
		tables[table] = true
		f.What = fmt.Sprintf(f.What, table)
		found = append(found, f)
	}

	for _, table := range []string{"s.a", "s.old log", "s.named"} {
		add(table, finding.Error("T03", "%s has no key", "why", faults.AdviseSkipping(router, table, "add a key")))
	}
	add("s.cache", finding.Error("P14", "%s is unlogged", "why", faults.AdviseSkipping(router, "s.cache", "log it")))

	for i := range 10 {
		table := fmt.Sprint("s.t", i)
		indexed := finding.Error("T03", "%s has an index", "why", fmt.Sprintf("ALTER %d; -- remark", i))
		indexed.SQL = fmt.Sprintf("ALTER %d;", i)

		add(table, indexed)
		add(table, finding.Warning("M22", fmt.Sprintf(`column "c%d" of %%s folds`, i), "why", fmt.Sprint("fix ", i)))
	}
	found = append(found, finding.OK("P01", "fine"), finding.OK("P01", "fine too"))

	var got []string
	for _, f := range MergeByCause(aboutTables("shop", tables, found), true) {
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

func TestMergeByCause_MergesProblemsOfTopics(t *testing.T) {
	var topics []kafka.Topic
	var found []kafkasync.Finding
	for _, name := range []string{"books", "has", "topic"} {
		topics = append(topics, kafka.Topic{Name: name})
		found = append(found, finding.Warning("K03", "the topic "+name+" has a single replica", "why", "add brokers"))
	}

	got := MergeByCause(aboutTopics(topics, found), true)
	if len(got) != 1 || got[0].What != "the topic books has a single replica\nlikewise: has, topic" || got[0].Fix != "add brokers" {
		t.Errorf("got %+v, want one finding for all topics", got)
	}
}
