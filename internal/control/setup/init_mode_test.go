package setup

import (
	"io/fs"
	"testing"
)

func TestFileMode_IsPrivateUnlessAllIsKnownToBeNoSecret(t *testing.T) {
	const private, readable = 0o600, 0o644
	target := func(url string) configDraft { return configDraft{store: &draftStore{URL: url}} }
	provider := func(url string) configDraft {
		return configDraft{store: &draftStore{URL: "http://search:9200", Embed: &draftEmbed{URL: url}}}
	}
	query := func(q draftQuery) configDraft {
		return configDraft{store: &draftStore{URL: "http://search:9200", draftQuery: q}}
	}
	kafka := func(key, value string) configDraft { return configDraft{Properties: []property{{key, value}}} }

	for name, tt := range map[string]struct {
		draft configDraft
		want  fs.FileMode
	}{
		"references":          {configDraft{URL: "${DATABASE_URL}", Password: "${file:/run/password}"}, readable},
		"token":               {configDraft{Token: "abc"}, private},
		"part of a password":  {configDraft{Password: "${PREFIX}abc"}, private},
		"TLS parameters":      {configDraft{URL: "postgres://cdc@db/shop?sslmode=verify-full&sslrootcert=ca.pem"}, readable},
		"server setting":      {configDraft{URL: "postgres://cdc@db/shop?app.key=abc"}, private},
		"search engine":       {target("https://search:9200/"), readable},
		"Redis":               {target("redis://:${STORE_PASSWORD}@cache:6379/2"), readable},
		"Postgres target":     {target("postgres://writer:${STORE_PASSWORD}@db/shop"), readable},
		"key in a query":      {target("https://app/in?key=abc"), private},
		"key in a path":       {target("https://app/hooks/abc"), private},
		"key as a user":       {target("https://abc@search"), private},
		"provider":            {provider("https://api.example.com/v1/embeddings"), readable},
		"provider with a key": {provider("https://api.example.com/v1/embeddings?key=abc"), private},
		"query in its file":   {query(draftQuery{Query: "SELECT 1", QueryFile: "/q.sql"}), readable},
		"copied query":        {query(draftQuery{Query: "SELECT 1"}), private},
		"Kafka protocol":      {kafka("security.protocol", "SASL_SSL"), readable},
		"Kafka reference":     {kafka("sasl.password", "${KAFKA_PASSWORD}"), readable},
		"Kafka text":          {kafka("sasl.oauthbearer.config", "key=abc"), private},
	} {
		d := tt.draft
		if d.Token == "" {
			d.Token = "${KAFKASYNC_TOKEN}"
		}
		if d.URL == "" {
			d.URL = "postgres://cdc@db/shop"
		}

		if got := d.fileMode(); got != tt.want {
			t.Errorf("%s: got the mode %o, want %o", name, got, tt.want)
		}
	}
}
