package config

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

const registryURLFix = "write the address, such as url: https://registry:8081"

// readRegistry reads the settings of the schema registry.
func (r *reader) readRegistry(o *yamlMapping, c *schema.Config) {
	e, ok := o.readSection("registry")
	r.hasRegistry = ok
	if !ok {
		return
	}

	c.Username = e.readText("username")
	c.Password = e.readText("password")
	c.Token = e.readText("token")
	c.CA = e.readText("ca")

	if t, ok := e.readString("url"); ok {
		c.URL = strings.TrimRight(t.value, "/")
		if !strings.HasPrefix(t.value, "http://") && !strings.HasPrefix(t.value, "https://") {
			r.reportProblem(t.at, "registry.url must start with http:// or https://", registryURLFix)
		}

		u, err := url.Parse(t.value)
		if err != nil || strings.ContainsAny(t.value, "@?#") || u.Scheme != "" && u.Opaque == "" && u.Host == "" {
			r.reportProblem(t.at, "registry.url must include a host, and must not include credentials or parameters",
				"write the registry's address, such as https://registry:8081, and the credentials under username and password")
		}
	}

	_, named := e.get("username")
	if token, ok := e.get("token"); ok && named {
		r.reportProblem(token.key, "registry has both a username and a token", "remove either username or token")
	}
	if password, ok := e.get("password"); ok && !named {
		r.reportProblem(password.key, "registry has a password but no username",
			"add a username; on Confluent Cloud, the username is the API key")
	}
}

// readKeyAndValueFormats reads a rule's key and value formats. Call it after reading the rule's
// `key` and `payload` settings.
func (r *reader) readKeyAndValueFormats(o *yamlMapping, one *parsedRule) {
	rule := &one.rule
	r.readKeyFormat(o, rule)
	rule.Format.Bare = o.readEnum("schema_id") == "none"
	rule.Format.Nullable = o.readEnum("avro_unions") == "nullable"
	rule.Format.Subject = o.readEnum("subject")

	name := o.readEnum("format")
	at := func(key string) *token.Token { return o.fields[key].key }
	if _, given := o.get("format"); given && name == "" {
		return
	}

	if f, ok := o.get("avro_unions"); ok && name != route.Avro {
		r.reportProblem(f.key, f.path+" has no effect without format: avro", "remove avro_unions, or write format: avro")
	}
	if name == "" || name == "json" {
		o.rejectKeys([]string{"subject", "schema_id"}, "without a format that uses the schema registry",
			"remove this setting, or set format: avro")
		return
	}

	rule.Format.Name = name
	if !r.hasRegistry {
		r.reportProblem(at("format"), fmt.Sprintf("format %s needs a schema registry", name),
			"add a top-level key registry: {url: https://registry:8081}")
	}
	if rule.Format.Bare {
		r.checkRuleWithoutSchemaID(o, rule)
		return
	}

	// Consumers of Avro and Protobuf take the row id from the message key, so the key must contain
	// nothing else.
	inPayload := func(column string) bool {
		return slices.ContainsFunc(rule.Payload, func(c route.Column) bool { return c.Source == column })
	}
	switch {
	case rule.KeyFormat != "":
		r.reportConflict(at("key_format"), o.path+" has both key_format and format: "+
			"key_format is meant for consumers that use the KaufmannEx library, which cannot decode values that start with a schema id",
			"for KaufmannEx consumers, set format: avro and schema_id: none; otherwise remove either format or key_format")
	case name != route.JSONSchema && slices.ContainsFunc(rule.Key, func(column string) bool { return !inPayload(column) }):
		r.reportConflict(at("key"), fmt.Sprintf("with format %s, the payload of %s must include the key columns", name, o.path),
			"list the key columns under payload, such as payload: "+quote.ConfigList(rule.Key))
	}
}

// checkRuleWithoutSchemaID validates a table rule that has `schema_id: none`. The rule must use
// Avro, have a `key_format` such as "products#{id}", and have no `subject`. Its messages carry no
// schema ID, so consumers take the registry subject from the message key: the text before the #.
func (r *reader) checkRuleWithoutSchemaID(o *yamlMapping, rule *route.Rule) {
	at := o.fields["schema_id"].key
	event, _, found := strings.Cut(rule.KeyFormat, "#")
	_, hasColumn := route.ColumnsInKeyTemplate(event)

	switch {
	case rule.Format.Name != route.Avro:
		r.reportConflict(at, o.path+".schema_id: none needs format: avro",
			"write format: avro; for JSON without a schema id, remove format and schema_id")
	case !found || event == "" || hasColumn == nil:
		r.reportConflict(at, o.path+".schema_id: none needs a key_format that begins with the registry subject, followed by #",
			`write key_format with the subject first, such as key_format: "products#{id}"`)
	case rule.Format.Subject != "":
		r.reportConflict(o.fields["subject"].key, o.path+".subject has no effect with schema_id: none",
			"remove the subject setting, because the subject is taken from the text before the # in key_format")
	}
}

// readKeyFormat reads `key_format`, the template of the Kafka message key. The columns in the
// template become the rule's key columns.
func (r *reader) readKeyFormat(o *yamlMapping, rule *route.Rule) {
	t, ok := o.readString("key_format")
	if !ok {
		return
	}
	if f, both := o.get("key"); both {
		r.reportProblem(f.key, o.path+" has both key and key_format", "remove the key setting, because key_format already names the key columns")
	}

	columns, err := route.ColumnsInKeyTemplate(t.value)
	if err != nil {
		r.reportProblem(t.at, fmt.Sprintf("%s.key_format cannot be %s: %v", o.path, t.quoted, err),
			`write a template with the key columns in braces, such as "products#{id}"`)
	}
	rule.Key = columns
	rule.KeyFormat = t.value
}

// rejectStoresWithKeyFormat rejects stores of tables with a key_format, because a store uses the
// message key as the row id.
func (r *reader) rejectStoresWithKeyFormat(o *yamlMapping, c *Config) {
	defer r.setStoreProblemsAside(c, len(r.problems))

	for _, s := range c.Stores {
		p := c.findPipeline(s.Pipeline)
		if p == nil {
			continue
		}

		// Ignore the error: route.New rejects only topic settings, which do not affect the lookup
		// of a rule.
		router, _ := route.New(s.Pipeline, p.Rules, route.Encoding{})
		if rule, _ := router.Rule(s.Table); rule.KeyFormat != "" {
			r.reportProblem(o.fields["stores"].key, fmt.Sprintf("store %s cannot use the table %s, whose rule has key_format: "+
				"a store needs plain row ids as the message keys", s.Name, s.Table),
				"add a second pipeline that publishes the table to another topic without key_format, and use that pipeline for the store")
		}
	}
}
