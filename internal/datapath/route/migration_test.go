package route_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestIdentifyingColumns_IncludePrimaryKeyUnlessRuleReplacesIt(t *testing.T) {
	payload := []route.Column{{Name: "id", Source: "id"}, {Name: "name", Source: "name"}}
	cases := []struct {
		rule route.Rule
		want []string
	}{
		{route.Rule{}, []string{"shop", "id"}},
		{route.Rule{Payload: payload}, []string{"shop", "id"}},
		{route.Rule{Key: []string{"code"}}, []string{"code", "shop", "id"}},
		{route.Rule{Key: []string{"code"}, Payload: payload}, []string{"code"}},
	}

	for _, c := range cases {
		c.rule.Match = "public.*"
		router, err := route.New("shop", []route.Rule{c.rule}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		if got := router.IdentifyingColumns("public.products", []string{"shop", "id"}); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestNoticePolicy_TableWithoutRuleHasTheDefault(t *testing.T) {
	router, err := route.New("shop", []route.Rule{{Match: "public.sales", Notices: source.ResendOnNotice}},
		route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	router.SetTablesNeededByStores(route.StoreRequirements{
		Rule:  route.DefaultRuleForStoreTables("shop"),
		Roots: []string{"public.sales", "public.products"},
	})

	for table, want := range map[string]source.NoticePolicy{
		"public.sales": source.ResendOnNotice, "public.products": source.RepairRoutinely,
	} {
		if got := router.NoticePolicy(table); got != want {
			t.Errorf("%s: got the policy %d, want %d", table, got, want)
		}
	}
}
