package config

import (
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/chunk"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// fileKeys declares all keys of the config file. Error messages list the keys in this order.
func fileKeys() keySpec {
	cert := plain("cert", kindPath)
	key := plain("key", kindPath).required("set the path of the certificate's private key")
	ca := plain("ca", kindPath)

	return section("",
		text("name"),
		text("data_dir"),
		section("cluster",
			listOf("nodes",
				text("id").required("name the node, such as id: a"),
				text("raft"),
				text("http"),
				text("raft_listen"),
				text("http_listen"),
			).required(nodesFix),
			section("tls",
				cert.required("set the path of the node's certificate"),
				key,
				ca.required("set the path of the CA certificate that signed the certificates of all nodes"),
			),
			text("election_timeout"),
		),
		section("http",
			text("listen"),
			secret("token", kindHeader),
			secret("read_token", kindHeader),
			section("tls", cert.required("set the path of the server's certificate"), key),
		),
		kafkaKeys().required("write kafka: {brokers: [127.0.0.1:9092]}; "+
			"or, if you run one node and need Kafka only for stores, write kafka: embedded"),
		section("registry",
			keySpec{name: "url", class: classURL}.required(registryURLFix),
			secret("username", kindText),
			secret("password", kindText),
			secret("token", kindHeader),
			ca,
		),
		pipelineKeys().required(pipelinesFix),
		storeKeys(),
	)
}

func kafkaKeys() keySpec {
	return section("kafka",
		plain("brokers", kindList).required("name at least one broker, such as brokers: [127.0.0.1:9092]"),
		section("config"),
		section("topics",
			plain("create", kindBool),
			number("partitions", 1, 0),
			number("replication", -1, 0),
			section("config"),
		),
		text(awsRegionKey),
	)
}

func pipelineKeys() keySpec {
	return listOf("pipelines",
		text("name").required("name the pipeline, such as name: shop"),
		sourceKeys().required(sourceFix),
		enum("bigint", "number", "string"),
		enum("binary", "hex", "base64"),
		enum("backfill", "all", "gaps", "off"),
		text("backfill_rate"),
		text("background_share"),
		text("repeat_share"),
		enum("recover", "auto", "manual"),
		ruleKeys(),
		number("store_connections", 2, 64),
		section("throttle", text("replica_lag"), keySpec{name: "query"}).redactedAs(classUnknown),
		enum("loads", "primary", "replica"),
		enum("bulk_loads", "primary", "replica"),
		enum("cascades", "auto", "follow", "off"),
	)
}

func sourceKeys() keySpec {
	url := keySpec{name: "url", class: classURL}
	readURL := keySpec{name: "read_url", class: classURL}
	password := secret("password", kindText)
	region := text(awsRegionKey)
	mysql := []keySpec{url.required(mysqlURLHint), readURL, password, number("server_id", 1, 0), region}

	return section("source",
		section("postgres",
			url.required(postgresURLHint),
			readURL,
			password,
			text("slot"),
			text("publication"),
			region,
		),
		section("mysql", mysql...),
		section("mariadb", mysql...),
	)
}

func ruleKeys() keySpec {
	return listOf("tables",
		text("match").in(allRules).required("name the tables as schema.table, such as match: public.products"),
		plain("skip", kindBool).in(allRules),
		text("topic"),
		plain("payload", kindList).redactedAs(classColumns),
		plain("key", kindList).in(capturedRules),
		text("delay"),
		enum("truncate", "send", "skip"),
		plain("tombstones", kindBool),
		plain("shared", kindBool),
		text("refresh"),
		plain("ignore", kindList).redactedAs(classColumns).in(capturedRules),
		plain("track", kindList).redactedAs(classColumns),
		listOf("touches").redactedAs(classColumns).in(capturedRules),
		plain("publish", kindBool).in(capturedRules),
		enum("notices", "auto", "show", "resend", "off").in(capturedRules),
		enum("format", "json", route.Avro, route.Protobuf, route.JSONSchema),
		enum("subject", route.SubjectTopic, route.SubjectRecord, route.SubjectTopicRecord),
		enum("schema_id", "prefix", "none"),
		enum("avro_unions", "text_fallback", "nullable"),
		text("key_format"),
	)
}

func storeKeys() keySpec {
	store := listOf("stores",
		text("name").required("name the store, such as name: search"),
		text("pipeline"),
		section("tenants",
			text("match").required(tenantsFix),
			keySpec{name: "except", kind: kindList},
			keySpec{name: "field"},
		).redactedAs(classUnknown),
		text("table").required("name the table, such as table: public.products; "+
			"the store has one document per row of that table"),
		keySpec{name: "query"},
		plain("query_file", kindPath),
		keySpec{name: "document"},
		enum("time_zone", "UTC"),
		embedKeys(),
		keySpec{name: "reconcile_share"},
	)

	for _, kind := range targets.All() {
		store.keys = append(store.keys, section(kind.Name, slicesx.Map(kind.Keys, targetKey)...))
	}
	return store
}

func embedKeys() keySpec {
	return listOf("embed",
		text("from").required("name the query's column with the text, such as from: text"),
		text("to").required("name the field for the vector, such as to: embedding"),
		keySpec{name: "url", class: classURL}.required("set the provider's address, such as url: https://api.openai.com/v1"),
		secret("api_key", kindHeader),
		plain("ca", kindPath),
		text("model").required("name the model, such as model: text-embedding-3-small"),
		number("dimensions", 1, 16_000),
		text("revision"),
		number("max_bytes", 16, 1<<20),
		number("batch_size", 2, 2048),
		number("concurrency", 1, 32),
		number("tokens_per_minute", 1, 0),
		number("tokens_per_day", 1, 0),
		keySpec{name: "headers", kind: kindMapping},
		keySpec{name: "request", kind: kindMapping},
		section("chunk",
			number("size", chunk.MinSize, embedding.DefaultMaxBytes),
			number("max", 1, 10_000), // search engines accept 10,000 nested objects in a document
			text("prefix"),
		).redactedAs(classPlain),
	)
}

// targetKey converts the declaration of a target's key.
func targetKey(key targets.Key) keySpec {
	spec := text(key.Name)
	switch {
	case key.Type == targets.Number:
		spec = number(key.Name, 1, key.Max)
	case key.Type == targets.List:
		spec.kind = kindList
	case key.Type == targets.File, key.Path:
		spec.kind = kindPath
	case key.Header:
		spec.kind = kindHeader
	}

	if key.Type == targets.Secret {
		spec.class = classSecret
	}
	if key.Required {
		spec.missingFix = key.Fix
	}
	return spec
}
