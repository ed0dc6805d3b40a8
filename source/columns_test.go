package source_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestChooseColumns_AppliesCurrentConfigToRowsLoggedBeforeDDL(t *testing.T) {
	payload := func(names ...string) (list []route.Column) {
		for _, name := range names {
			list = append(list, route.Column{Name: name, Source: name})
		}
		return list
	}
	type definition = source.Definition
	posts := definition{Columns: []string{"id", "slug"}, PrimaryKey: []string{"id"}}
	renamed := definition{Columns: []string{"id", "permalink"}, PrimaryKey: []string{"id"}}

	for _, c := range []struct {
		name          string
		rule          route.Rule
		logged, today definition
		wanted, key   []string
		problem       string
	}{
		{
			"a renamed column",
			route.Rule{Payload: payload("permalink", "id")},
			posts,
			renamed,
			[]string{"permalink", "id"},
			[]string{"id"},
			"",
		},
		{
			"a dropped table",
			route.Rule{Payload: payload("permalink")},
			posts,
			definition{},
			nil,
			nil,
			"the table's columns are id, slug",
		},
		{
			"a column that never was",
			route.Rule{Payload: payload("title")},
			posts,
			renamed,
			nil,
			nil,
			"the table's columns are id, permalink",
		},
		{
			"a renamed key",
			route.Rule{Key: []string{"permalink"}},
			posts,
			renamed,
			nil,
			nil,
			"remove key: and payload: from",
		},
		{
			"a renamed primary key that the payload names",
			route.Rule{Payload: payload("post_id")},
			posts,
			definition{Columns: []string{"post_id", "slug"}, PrimaryKey: []string{"post_id"}},
			nil, nil, "their messages will identify each row by the table's previous primary key: id",
		},
		{
			"a renamed key of a table without a primary key",
			route.Rule{Key: []string{"permalink"}},
			definition{Columns: posts.Columns},
			definition{Columns: renamed.Columns},
			nil, nil, "to columns that exist in both the old and the current table definition: id",
		},
		{
			"a primary key that came later",
			route.Rule{},
			definition{Columns: posts.Columns},
			renamed,
			[]string{"id"},
			[]string{"id"},
			"",
		},
		{
			"a primary key of a column that came later",
			route.Rule{},
			definition{Columns: posts.Columns},
			definition{Columns: []string{"id", "slug", "n"}, PrimaryKey: []string{"n"}},
			nil, nil, "public.posts has no primary key",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.rule.Match = "public.posts"
			router, err := route.New("shop", []route.Rule{c.rule}, route.Encoding{})
			if err != nil {
				t.Fatal(err)
			}

			today := func() (definition, error) { return c.today, nil }
			wanted, key, err := source.ChooseColumnsToDecode(router, "public.posts", c.logged, today)
			if !slices.Equal(wanted, c.wanted) || !slices.Equal(key, c.key) {
				t.Errorf("got the columns %q and the key %q, want %q and %q", wanted, key, c.wanted, c.key)
			}
			stops := err != nil && kafkasync.ClassOf(err) == kafkasync.Stop && strings.Contains(err.Error(), c.problem)
			if c.problem != "" && !stops || c.problem == "" && err != nil {
				t.Errorf("got error %v, want %q", err, c.problem)
			}
		})
	}
}

func TestChooseColumns_QueriesCatalogOnlyWhenNeeded(t *testing.T) {
	router, err := route.New("shop", []route.Rule{{Match: "public.posts"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	cause := errors.New("the server is away")
	today := func() (source.Definition, error) { return source.Definition{}, cause }

	withKey := source.Definition{Columns: []string{"id"}, PrimaryKey: []string{"id"}}
	if _, _, err := source.ChooseColumnsToDecode(router, "public.posts", withKey, today); err != nil {
		t.Errorf("with a logged key: got %v, want no query of the catalog", err)
	}

	withoutKey := source.Definition{Columns: []string{"id"}}
	if _, _, err := source.ChooseColumnsToDecode(router, "public.posts", withoutKey, today); !errors.Is(err, cause) {
		t.Errorf("without a logged key: got %v, want the catalog's error", err)
	}
}
