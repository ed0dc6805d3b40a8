package config_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestParse_ReadsNoticePolicy(t *testing.T) {
	c := mustParse(t, `kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    tables:
      - {match: public.sales, notices: resend}
      - {match: public.visits, notices: off}
      - {match: public.clicks, notices: show}
      - {match: public.*}
`)

	rules := c.Pipelines[0].Rules
	expect(t, "resend", rules[0].Notices, source.ResendOnNotice)
	expect(t, "off", rules[1].Notices, source.OmitNotices)
	expect(t, "show", rules[2].Notices, source.ShowNotices)
	expect(t, "by default", rules[3].Notices, source.RepairRoutinely)
}
