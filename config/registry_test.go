package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
)

func TestParse_SetsMessageFormatsOfTables(t *testing.T) {
	c := mustParse(t, "registry: {url: 'https://registry/', username: cdc, password: hunter2, ca: ca.pem}\n"+withRules(
		`{match: public.a, format: protobuf, subject: topic_record}, {match: public.b, format: json}, `+
			`{match: public.*, format: avro, schema_id: none, key_format: "{table}#{shop}-{id}"}`))

	expect(t, "registry", c.Registry,
		schema.Config{URL: "https://registry", Username: "cdc", Password: "hunter2", CA: "ca.pem"})

	rules := c.Pipelines[0].Rules
	expect(t, "protobuf", rules[0].Format, route.Format{Name: route.Protobuf, Subject: route.SubjectTopicRecord})
	expect(t, "json", rules[1].Format, route.Format{})
	expect(t, "without ids", rules[2].Format, route.Format{Name: route.Avro, Bare: true})
	expect(t, "key", rules[2].Key, []string{"shop", "id"})

	expect(t, "the password is printed", strings.Contains(fmt.Sprint(c), "hunter2"), false)
}

func TestParse_AvroOptionRequiresAvroFormat(t *testing.T) {
	const registry = "registry: {url: 'https://registry'}\n"

	c := mustParse(t, registry+withRules("{match: public.a, format: avro, avro_unions: nullable}"))
	expect(t, "format", c.Pipelines[0].Rules[0].Format, route.Format{Name: route.Avro, Nullable: true})

	_, err := parse(registry + withRules("{match: public.a, format: protobuf, avro_unions: nullable}"))
	expectError(t, "with protobuf", err, "has no effect without format: avro")
}

func TestParse_MessageFormatRequiresSchemaRegistry(t *testing.T) {
	_, err := parse(withRules("{match: public.a, format: avro}"))

	expectError(t, "parsing", err, "format avro needs a schema registry")
}

func TestParse_RejectsStoreWhoseTableHasCustomMessageKey(t *testing.T) {
	const store = "stores: [{name: search, table: public.%s, opensearch: {url: 'http://search', index: products}}]\n"
	rules := withRules(`{match: public.a, key_format: "a#{id}"}, {match: public.b}`)

	c := mustParse(t, rules+fmt.Sprintf(store, "a"))
	expectError(t, "stores", c.StoresProblem, "store search cannot use the table public.a, whose rule has key_format")
	expect(t, "stores of the table", len(c.Stores), 0)

	c = mustParse(t, rules+fmt.Sprintf(store, "b"))
	expect(t, "stores of another table", len(c.Stores), 1)
}
