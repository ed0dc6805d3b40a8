package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/route/routetest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// Package documents has the tests that all databases share.

func TestLoader_SupportsEveryTypeInFieldsAndKeys(t *testing.T) {
	tier.Set(t, tier.Smoke)
	r, payload, tables := typeTables(t)
	routetest.AssertDocumentsMatchRows(t, func(s source.Selector) routetest.Loadable { return r.source(t, s) },
		[]route.Rule{{Match: "public.v", Payload: payload}, {Match: "public.k*"}}, tables)
}

// typeTables creates the table v, with a column of each type, and a table for each type of key.
func typeTables(t *testing.T) (*dualFormatReader, []route.Column, []string) {
	schema := []string{customTypesSQL}
	columns := []string{"id serial PRIMARY KEY"}
	tables := []string{"public.v"}
	payload := []route.Column{{Name: "id", Source: "id"}}

	var inserts []string
	for i, k := range typeCases() {
		column := fmt.Sprintf("c%d", i)
		columns = append(columns, column+" "+k.name)
		payload = append(payload, route.Column{Name: column, Source: column})
		if k.keyed {
			schema = append(schema, fmt.Sprintf("CREATE TABLE k%d (v %s PRIMARY KEY)", i, k.name))
			tables = append(tables, fmt.Sprintf("public.k%d", i))
		}
		for _, s := range k.values {
			inserts = append(inserts, fmt.Sprintf("INSERT INTO v (%s) VALUES ((%s)::%s)", column, s.sql, k.name))
			if k.keyed {
				inserts = append(inserts, fmt.Sprintf("INSERT INTO k%d VALUES ((%s)::%s)", i, s.sql, k.name))
			}
		}
	}

	r := newDualFormatReader(t, strings.Join(schema, ";"), "CREATE TABLE v ("+strings.Join(columns, ", ")+")",
		strings.Join(inserts, ";"))
	return r, payload, tables
}
