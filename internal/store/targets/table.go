package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/redis"
	"github.com/kafkasync/kafkasync/internal/store/redstream"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/webhook"
	"github.com/kafkasync/kafkasync/source"
)

// All returns all kinds of targets.
func All() []Kind {
	return []Kind{
		searchEngineTargetKind("opensearch"),
		searchEngineTargetKind("elasticsearch"),
		postgresTargetKind(),
		redisTargetKind(),
		redstreamTargetKind(),
		httpTargetKind(),
	}
}

// severalAddresses matches a list of URLs, or a URL with a list of hosts.
var severalAddresses = regexp.MustCompile(`^\w+://([^/?#]*/?[,;\s]+\w+://|[^/?#]*,[^/?#@]*([/?#]|$))`)

// What to use instead of several URLs.
const (
	oneHTTPAddress  = "give one URL: that of a load balancer, or of a DNS name that resolves to all servers"
	oneRedisAddress = "give one URL that always leads to the primary; kafkasync supports neither Sentinel nor Redis Cluster"
)

// urlConfigKey describes the required config key "url", whose value must begin with one of
// the two schemes. listFix is "" if the URL may have several hosts.
func urlConfigKey(example, plainScheme, tlsScheme, listFix string, translate func(string) (string, error)) Key {
	fix := "set the target's address, such as url: " + example
	check := func(path, value, _ string) (string, string) {
		switch {
		case !strings.HasPrefix(value, plainScheme) && !strings.HasPrefix(value, tlsScheme):
			return fmt.Sprintf("%s must begin with %s or %s", path, plainScheme, tlsScheme), fix
		case listFix != "" && severalAddresses.MatchString(value):
			return path + " has several addresses", listFix
		}
		return "", ""
	}
	return Key{Name: "url", Required: true, Fix: fix, ListFix: listFix, Translate: translate, Check: check}
}

// refuseParameters refuses a search engine's URL with parameters, which would swallow the path of
// each request.
func refuseParameters(url string) (string, error) {
	if found := tlsParameter.FindStringSubmatch(url); found != nil {
		return "", fmt.Errorf("has the TLS parameter %s: remove it, and use https:// with the target's ca, cert and key", found[1])
	}
	if strings.Contains(url, "?") { // not named, because the ? may be part of a password
		return "", errors.New("cannot have parameters after a ?")
	}
	return url, nil
}

var tlsParameter = regexp.MustCompile(`(?i)[?&]([a-z_]*(?:ssl|tls|cert|verify)[a-z_]*)=[^@]*$`)

// tlsKeys returns the keys for a connection with TLS. cert and key are no Files, because their
// renewal needs no reload.
func tlsKeys() []Key {
	return []Key{{Name: "ca", Type: File}, {Name: "cert", Path: true}, {Name: "key", Path: true}}
}

// checkWith returns a Key.Check that refuses the values that are not valid.
func checkWith(valid func(string) bool, fix string) func(path, value, quoted string) (string, string) {
	return func(path, value, quoted string) (string, string) {
		if valid(value) {
			return "", ""
		}
		return path + " cannot be " + quoted, fix
	}
}

func awsRegionKey() Key {
	return Key{
		Name:  "aws_iam_region",
		Check: checkWith(awsiam.IsRegion, "set the AWS region of the service, such as eu-west-1"),
	}
}

// clientCertificate returns the values of the keys cert and key.
func (c Config) clientCertificate() tlsclient.Certificate {
	return tlsclient.Certificate{Cert: c.TextSetting("cert"), Key: c.TextSetting("key")}
}

func searchEngineTargetKind(name string) Kind {
	return Kind{
		Name:        name,
		Purpose:     "a search index",
		LocalURL:    "http://127.0.0.1:9200",
		Vectors:     true,
		Chunks:      true,
		Tenants:     true,
		FiniteDates: true,
		Keys: append([]Key{
			urlConfigKey("https://search:9200", "http://", "https://", oneHTTPAddress, refuseParameters),
			{Name: "index", Required: true, Fix: "name the index that your application searches, such as index: products", Check: checkIndexName},
			{Name: "separator", Check: checkWith(isSeparator, `write "_" or "-"`)},
			{Name: "settings", Type: File},
			{Name: "username", Type: Secret},
			{Name: "password", Type: Secret},
			{Name: "api_key", Type: Secret, Header: true},
			awsRegionKey(),
		}, tlsKeys()...),
		Namespace: []string{"index"},
		Template: `index: {{yaml (or .Index .Name)}}
{{if .Settings}}settings: {{path .Settings}}{{else}}# settings: {{.Name}}.json{{end}}   # mappings and analyzers; a change starts a reindex
separator: _   # the indexes are named ALIAS_TIME, as search libraries expect`,
		Settings:    searchEngine{Elasticsearch: name == "elasticsearch"}.initialSettings,
		Rename:      opensearch.AvoidDataStreamName,
		Destination: "as the index {{or .Index .Name}}",
		Locate:      locateIndex,
		Open: func(c Config, storeName string) (Opened, error) {
			index, err := opensearch.New(opensearch.Config{
				URL:         c.TextSetting("url"),
				Index:       c.TextSetting("index"),
				Settings:    c.TextSetting("settings"),
				Columns:     c.Columns,
				Username:    c.TextSetting("username"),
				Password:    c.TextSetting("password"),
				APIKey:      c.TextSetting("api_key"),
				CA:          c.TextSetting("ca"),
				AWSRegion:   c.TextSetting("aws_iam_region"),
				Vectors:     c.Vectors,
				Separator:   c.TextSetting("separator"),
				Client:      c.clientCertificate(),
				TenantField: c.TenantField,
			}, storeName)
			if err != nil {
				return Opened{}, err
			}

			// Place is the same for Elasticsearch and OpenSearch, so a move from one to the other
			// does not change the hash of the store's definition, which would force a reindex.
			place := "index " + c.TextSetting("index")
			if c.TextSetting("separator") == "_" { // a process finds only the indexes of its own form
				place += " (" + c.TextSetting("index") + "_*)"
			}

			return Opened{
				Target:    index.Target(),
				Place:     place,
				Settings:  index.Settings(),
				Booleans:  index.BooleanFields(),
				Footprint: indexFootprint(c, index.AliasesInSettings()),
			}, nil
		},
	}
}

// locateIndex reads the places "index ALIAS" and, with the other separator,
// "index ALIAS (ALIAS_*)".
func locateIndex(place, generation string) string {
	alias, ok := strings.CutPrefix(place, "index ")
	if !ok {
		return ""
	}

	if alias, _, separated := strings.Cut(alias, " ("); separated {
		return "index " + alias + "_" + generation
	}
	return place + "-" + generation
}

// searchEngine is the engine that is assumed unless the server tells its own.
type searchEngine opensearch.Engine

// initialSettings returns a settings file whose vectors the server can index.
func (e searchEngine) initialSettings(
	ctx context.Context, dest target.Target, quotedIntegers []string, vectors []Vector,
) (string, error) {
	engine := opensearch.Engine(e)
	if index, ok := dest.Writer.(*opensearch.Index); ok && len(vectors) > 0 {
		engine = index.DetectEngine(ctx, engine)
	}

	fields := make([]opensearch.VectorField, len(vectors))
	for i, v := range vectors {
		fields[i] = opensearch.VectorField{Engine: engine, Name: v.Name, Dimensions: v.Dimensions, Chunks: v.Chunks}
		if err := fields[i].CheckIndexable(); err != nil {
			return "", err
		}
	}
	return opensearch.InitialIndexSettingsJSON(quotedIntegers, fields...), nil
}

func checkIndexName(_, name, quoted string) (what, fix string) {
	if name == strings.ToLower(name) && !strings.ContainsAny(name, `\/*?"<>| ,#:`) && strings.IndexAny(name, "-_+.") != 0 {
		return "", ""
	}
	return "the search engine does not allow the index name " + quoted,
		`use a lower case name that does not begin with -, _, + or a dot, and contains no spaces and none of the characters \/*?"<>|,#:`
}

func isSeparator(text string) bool { return text == "_" || text == "-" }

// StarterSchema is the schema of the table that `kafkasync init` proposes for a Postgres target.
const StarterSchema = "search"

func postgresTargetKind() Kind {
	url := urlConfigKey("postgres://writer@db/shop", "postgres://", "postgresql://", "", func(value string) (string, error) {
		if db, err := dburl.Parse(value); db.Kind == dburl.Postgres {
			return db.Text(), cmp.Or(err, db.CheckPassword())
		}
		return value, nil // Check refuses it
	})

	return Kind{
		Name:    "postgres",
		Purpose: "a table in a Postgres database",
		Keys: []Key{
			url,
			{Name: "table", Required: true, Fix: tableFix, Check: checkWith(isTableName, tableFix)},
			{Name: "password", Type: Secret},
			awsRegionKey(),
		},
		Exact:       true,
		Vectors:     true,
		Tenants:     true,
		Chunks:      true,
		Namespace:   []string{"table"},
		TableKey:    "table",
		Template:    "table: " + StarterSchema + ".{{.Name}}",
		Destination: "as the rows of the table " + StarterSchema + ".{{.Name}}",

		RejectionCauses: ", the store's query or the target table",

		Open: func(c Config, storeName string) (Opened, error) {
			dest, err := pgtable.New(pgtable.Config{
				URL:       c.TextSetting("url"),
				Password:  c.TextSetting("password"),
				AWSRegion: c.TextSetting("aws_iam_region"),
				Table:     c.TextSetting("table"),
				Columns:   c.Columns,
				Keys:      c.Keys,
				Vectors:   c.Vectors,
				Chunks:    c.Chunks,
			}, storeName)
			schema, table, _ := source.ParseName(c.TextSetting("table"))
			return Opened{Target: dest, Place: "table " + source.FullName(schema, table), Footprint: tableFootprint(c)}, err
		},
	}
}

// IsRedisPrefix reports whether an Opened.Place is that of a Redis target.
func IsRedisPrefix(place string) bool { return strings.HasPrefix(place, "redis ") }

// TableAt returns the table of an Opened.Place, if the place is that of a Postgres target.
func TableAt(place string) (table string, ok bool) {
	return strings.CutPrefix(place, "table ")
}

const tableFix = "name the table that the store writes, with its schema, such as table: search.products"

func isTableName(name string) bool {
	const maxName = 63 // Postgres truncates longer names
	schema, table, ok := source.ParseName(name)
	return ok && len(schema) <= maxName && len(table) <= maxName && !strings.ContainsFunc(name, unicode.IsControl)
}

func redisTargetKind() Kind {
	return Kind{
		Name:     "redis",
		Purpose:  "a cache",
		LocalURL: "redis://127.0.0.1:6379",
		Vectors:  true,
		Tenants:  true,
		Keys: append([]Key{
			urlConfigKey("redis://cache:6379", "redis://", "rediss://", oneRedisAddress, dburl.Redis),
			{Name: "prefix", Required: true, Fix: `set the prefix of the Redis keys, such as prefix: "products:"`},
			{Name: "password", Type: Secret},
		}, tlsKeys()...),
		Namespace:   []string{"prefix"},
		Template:    `prefix: "{{.Name}}:"`,
		Destination: "under the keys {{.Name}}:ID",

		RejectionCauses: " or the store's query",
		OverlapFix:      `give each store a prefix that the other's keys do not begin with, such as "t1:" and "t12:"`,

		Open: func(c Config, _ string) (Opened, error) {
			dest, err := redis.New(redis.Config{
				URL:      c.TextSetting("url"),
				Prefix:   c.TextSetting("prefix"),
				Password: c.TextSetting("password"),
				CA:       c.TextSetting("ca"),
				Client:   c.clientCertificate(),
			})
			return Opened{Target: dest, Place: "redis " + c.TextSetting("prefix"), Footprint: redisPrefixFootprint(c)}, err
		},
	}
}

func redstreamTargetKind() Kind {
	return Kind{
		Name:     "redstream",
		Purpose:  "the consumers of the Ruby gem redstream",
		LocalURL: "redis://127.0.0.1:6379",
		Keys: append([]Key{
			urlConfigKey("redis://127.0.0.1:6379", "redis://", "rediss://", oneRedisAddress, dburl.Redis),
			{Name: "stream", Required: true, Fix: "set the stream_name that the Redstream consumers use, such as stream: products"},
			{
				Name: "consumers", Type: List, Required: true,
				Fix: "list the name of each Redstream::Consumer, such as consumers: [indexer]; " +
					"a stream entry is deleted once all listed consumers have read it",
			},
			{Name: "namespace"},
			{Name: "shards", Type: Number, Max: redstream.MaxShards},
			{Name: "max_length", Type: Number},
			{Name: "password", Type: Secret},
		}, tlsKeys()...),
		IDsOnly:   true,
		Namespace: []string{"namespace", "stream"},
		Template: `stream: {{yaml .Name}}
consumers: [indexer]   # your Redstream::Consumer names; a stream entry is deleted once all of them have read it`,
		Destination: "as ids in the stream {{.Name}}",
		Open: func(c Config, _ string) (Opened, error) {
			cfg := redstream.Config{
				URL:       c.TextSetting("url"),
				Password:  c.TextSetting("password"),
				CA:        c.TextSetting("ca"),
				Namespace: c.TextSetting("namespace"),
				Stream:    c.TextSetting("stream"),
				Shards:    c.NumberSetting("shards"),
				Consumers: c.ListSetting("consumers"),
				MaxLength: c.NumberSetting("max_length"),
				Client:    c.clientCertificate(),
			}
			dest, err := redstream.New(cfg)

			place := "redstream " + strings.TrimPrefix(cfg.Namespace+":redstream:stream:", ":") + cfg.Stream
			return Opened{Target: dest, Place: place, Settings: strconv.Itoa(cfg.Shards), Footprint: redisKeysFootprint(c, cfg.Keys()...)}, err
		},
	}
}

func httpTargetKind() Kind {
	return Kind{
		Name:    "http",
		Purpose: "an HTTP endpoint of your application",
		Keys: append([]Key{
			urlConfigKey("https://shop/documents", "http://", "https://", oneHTTPAddress, nil),
			{Name: "token", Type: Secret, Header: true},
		}, tlsKeys()...),
		Destination: "at your receiver",

		RejectionCauses: ", the store's query or the receiver",
		OverlapFix: "give each store its own url; " +
			"if the receiver keeps the stores apart by the field store, append ?store=NAME to each url",

		Open: func(c Config, storeName string) (Opened, error) {
			dest, err := webhook.New(webhook.Config{
				URL:    c.TextSetting("url"),
				Token:  c.TextSetting("token"),
				CA:     c.TextSetting("ca"),
				Client: c.clientCertificate(),
			}, storeName)
			return Opened{Target: dest, Place: "http", Footprint: endpointFootprint(c)}, err
		},
	}
}
