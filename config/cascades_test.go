package config_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/source/mysql"
)

func TestParse_ReadsCascades(t *testing.T) {
	c := mustParse(t, `kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - {name: one, source: {mariadb: {url: "mysql://cdc@one/"}}, tables: [{match: one.a}], cascades: follow}
  - {name: two, source: {mysql: {url: "mysql://cdc@two/"}}, tables: [{match: two.b}], cascades: off}
  - {name: three, source: {mysql: {url: "mysql://cdc@three/"}}, tables: [{match: three.c}], backfill: off}
  - {name: four, source: {postgres: {url: "postgres://cdc@four/shop"}}, tables: [{match: public.d}], cascades: follow}
`)

	expect(t, "follow", c.Pipelines[0].MySQL.Cascades, mysql.CascadesFollow)
	expect(t, "off", c.Pipelines[1].MySQL.Cascades, mysql.CascadesOff)
	expect(t, "by default", c.Pipelines[2].MySQL.Cascades, mysql.CascadesAuto)
	expect(t, "with backfills", c.Pipelines[1].MySQL.NoBackfills, false)
	expect(t, "without backfills", c.Pipelines[2].MySQL.NoBackfills, true)
	expect(t, "on Postgres", c.Pipelines[3].MySQL, mysql.Config{})
}
