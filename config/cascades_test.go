package config_test

import "testing"

func TestParse_ReadsCascades(t *testing.T) {
	c := mustParse(t, `kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - {name: one, source: {mariadb: {url: "mysql://cdc@one/"}}, tables: [{match: one.a}], cascades: follow}
  - {name: two, source: {mysql: {url: "mysql://cdc@two/"}}, tables: [{match: two.b}], cascades: off}
  - {name: three, source: {mysql: {url: "mysql://cdc@three/"}}, tables: [{match: three.c}]}
  - {name: four, source: {postgres: {url: "postgres://cdc@four/shop"}}, tables: [{match: public.d}], cascades: follow}
`)

	expect(t, "follow", c.Pipelines[0].MySQL.FollowCascades, true)
	expect(t, "off", c.Pipelines[1].MySQL.FollowCascades, false)
	expect(t, "by default", c.Pipelines[2].MySQL.FollowCascades, false)
	expect(t, "on Postgres", c.Pipelines[3].MySQL.FollowCascades, false)
}
