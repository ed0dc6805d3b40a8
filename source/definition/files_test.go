package definition_test

import (
	"reflect"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
)

// atOnce returns the verdict on steps that one comparison sees together.
func atOnce(rule definition.Rule, steps ...step) definition.Verdict {
	return migrate(rule, func(t *definition.Table) {
		for _, apply := range steps {
			apply(t)
		}
	})[0]
}

func attachWithRows() step { return setFile(definition.File{Relation: 12, Node: 12, Filled: true}) }

// replaceFullFile gives the partition with rows a new file.
func replaceFullFile(proof definition.Proof) step {
	return setFile(definition.File{Relation: 10, Node: 20, Attachment: 1, Filled: true, Proof: proof})
}

func TestCompare_PartitionThatOnlyGainsRowsIsSentWithoutGap(t *testing.T) {
	cases := map[string]struct {
		change step
		want   uint32
	}{
		"a new partition":           {attachWithRows(), 12},
		"a load of an empty one":    {setFile(definition.File{Relation: 11, Node: 20, Attachment: 1, Filled: true}), 11},
		"an empty one that returns": {setFile(definition.File{Relation: 11, Node: 11, Attachment: 2, Filled: true}), 11},
		"a load after a truncate":   {replaceFullFile(definition.OnlyGained), 10},
	}

	for name, c := range cases {
		got := atOnce(definition.Rule{}, c.change)

		want := definition.Verdict{Partitions: source.Partitions{Arrived: []uint32{c.want}}}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}

func TestCompare_GapIsGuardedUnlessLogAccountsForAllRows(t *testing.T) {
	converted := retype("name", "date")

	cases := map[string]struct {
		steps []step
		want  source.GapKind
	}{
		"a converted column":           {[]step{converted}, source.GapColumns},
		"another key":                  {[]step{setKey(2)}, source.GapColumns},
		"a rewritten table":            {[]step{converted, replaceFullFile(definition.Rewritten)}, source.GapColumns},
		"a reload":                     {[]step{replaceFullFile(definition.Reloaded)}, source.GapColumns},
		"a column and two partitions":  {[]step{converted, attachWithRows(), removeFile(10)}, source.GapColumns},
		"a truncated partition":        {[]step{replaceFullFile(definition.NoProof)}, source.GapMigration},
		"a column on top of that":      {[]step{converted, replaceFullFile(definition.NoProof)}, source.GapMigration},
		"a new partition on top of it": {[]step{attachWithRows(), replaceFullFile(definition.NoProof)}, source.GapMigration},
	}

	for name, c := range cases {
		got := atOnce(definition.Rule{}, c.steps...)

		if got.Gap == "" || got.Kind != c.want || !got.Partitions.IsZero() {
			t.Errorf("%s: got %+v, want only a gap of the kind %s", name, got, c.want)
		}
	}
}

func TestCompare_RuleDecidesOnRotationOfPartitions(t *testing.T) {
	arrived := []uint32{12}

	cases := []struct {
		policy     source.NoticePolicy
		kind       source.GapKind
		notice     bool
		partitions source.Partitions
	}{
		{source.RepairRoutinely, source.GapPartition, false, source.Partitions{Arrived: arrived, Departed: []uint32{10}}},
		{source.ResendOnNotice, source.GapPartition, false, source.Partitions{}},
		{source.ShowNotices, "", true, source.Partitions{Arrived: arrived}},
		{source.OmitNotices, "", false, source.Partitions{Arrived: arrived}},
	}

	for _, c := range cases {
		got := atOnce(definition.Rule{Notices: c.policy}, attachWithRows(), removeFile(10))

		if got.Kind != c.kind || (got.Gap != "") != (c.kind != "") || (got.Notice != "") != c.notice || !got.RemovesRows {
			t.Errorf("policy %d: got %+v, want removed rows with the gap %q and notice %t", c.policy, got, c.kind, c.notice)
		}
		if !reflect.DeepEqual(got.Partitions, c.partitions) {
			t.Errorf("policy %d: got the partitions %+v, want %+v", c.policy, got.Partitions, c.partitions)
		}
	}
}
