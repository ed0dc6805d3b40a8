package database

import (
	"context"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

type tableSizes map[string]int64

func (s tableSizes) TablesLargerThan(_ context.Context, tables []string, rows int64) ([]string, error) {
	return slicesx.Filter(tables, func(table string) bool { return s[table] > rows }), nil
}

func TestSmallTopics_AreThoseThatWildcardGivesToOneSmallTable(t *testing.T) {
	router, err := route.New("shop", []route.Rule{
		{Match: "public.named"},
		{Match: "public.log_*", Topic: "logs"},
		{Match: "public.shard_*", Shared: true},
		{Match: "public.*"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	tables := []string{"public.named", "public.log_a", "public.shard_a", "public.empty", "public.million", "public.large"}
	all, err := router.Topics(tables)
	if err != nil {
		t.Fatal(err)
	}

	sizes := tableSizes{"public.million": 1_000_000, "public.large": 1_000_001}
	for _, topics := range [][]route.Topic{all, router.TopicOfEachTable(tables)} {
		got, err := SmallTopics(t.Context(), sizes, topics)
		if want := []string{"empty", "million"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}
}
