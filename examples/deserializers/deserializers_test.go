// Package deserializers_test reads the messages of a real node with Confluent's deserializers for
// Go and Python.
package deserializers_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bufbuild/protocompile"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov3"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"github.com/jackc/pgx/v5"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

func TestMain(m *testing.M) { devtest.Main(m) }

// table is created once for each format. Its second row has nulls, and values that only text can
// represent.
const table = `CREATE TABLE %[1]s (
		id bigint PRIMARY KEY, name text, price numeric(10,2), wide numeric(30,0), free numeric, weight real,
		sold boolean, image bytea, day date, clock time, local timestamp, at timestamptz, xid xid8);
	INSERT INTO %[1]s VALUES
		(-42, 'Käse', -9.90, -123456789012345678901234567890, 1.50, 0.1, false, 'ab',
			'2026-11-21', '10:50:00.5', '2026-11-21 10:50:00.12', '2026-11-21 10:50:00.12Z', '7'),
		(0, NULL, 'NaN', NULL, NULL, NULL, NULL, NULL,
			'infinity', '24:00:00', NULL, '-infinity', '18446744073709551615')`

const file = `
name: %.40s
data_dir: %s
http: {listen: "127.0.0.1:%d"}
kafka: {brokers: [%q], topics: {partitions: 1}}
registry: {url: %q}
pipelines:
  - name: shop
    source: {postgres: {url: %q}}
    backfill: all
    tables:
`

const rule = "      - {match: public.%s, topic: %s, format: %[1]s, " +
	"payload: [id, name, price, wide, free, weight, sold, image, day, clock, local, at, xid]}\n"

const (
	asText = "at=2026-11-21T10:50:00.12Z clock=10:50:00.5 day=2026-11-21 free=1.50 id=-42 image=%s " +
		"local=2026-11-21T10:50:00.12 name=Käse price=-9.90 " +
		"sold=%s weight=0.1 wide=-123456789012345678901234567890 xid=7"
	unusual = "at=-infinity clock=24:00:00 day=infinity id=0 price=NaN xid=18446744073709551615"
)

func TestConfluentDeserializers_ReadEveryFormat(t *testing.T) {
	tier.Set(t, tier.Examples)
	brokers := devtest.Kafka(t).Brokers()
	registry := devtest.Registry(t).URL()
	topic := devtest.Topic(t)

	wants := map[string]struct{ inGo, inPython string }{
		"avro": {
			"at=2026-11-21T10:50:00.12 clock=10h50m0.5s day=2026-11-21T00:00:00 free=1.50 id=-42 image=[97 98] " +
				"local=2026-11-21T10:50:00.12 name=Käse price=-99/10 " +
				"sold=false weight=0.1 wide=-123456789012345678901234567890 xid=7",
			"at=2026-11-21 10:50:00.120000+00:00 clock=10:50:00.500000 day=2026-11-21 free=1.50 id=-42 " +
				"image=b'ab' local=2026-11-21 10:50:00.120000 name=Käse price=-9.90 " +
				"sold=False weight=0.1 wide=-123456789012345678901234567890 xid=7",
		},
		"protobuf":    {fmt.Sprintf(asText, "[97 98]", "false"), fmt.Sprintf(asText, "b'ab'", "False")},
		"json_schema": {fmt.Sprintf(asText, "6162", "false"), fmt.Sprintf(asText, "6162", "False")},
	}

	startNode(t, brokers, registry, topic, slices.Collect(maps.Keys(wants)))

	requirements, err := os.ReadFile("requirements.txt")
	must(t, err)
	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "deserializers", requirements)
	must(t, err)

	for format, want := range wants {
		t.Run(format, func(t *testing.T) {
			topic := topic + "-" + format
			var got []string
			for _, value := range readFirstTwo(t, brokers, topic) {
				got = append(got, formatRow(deserialize(t, registry, topic, format, value)))
			}
			if want := []string{want.inGo, unusual}; !slices.Equal(got, want) {
				t.Errorf("Go: got\n%q, want\n%q", got, want)
			}

			read := exec.CommandContext(t.Context(), python, "-X", "utf8",
				"read.py", brokers, registry, topic, format, "2")
			read.Stderr = t.Output()
			if got, err := read.Output(); err != nil || string(got) != want.inPython+"\n"+unusual+"\n" {
				t.Errorf("Python: got\n%s%v, want\n%s\n%s", got, err, want.inPython, unusual)
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startNode creates a table for each format, and starts a node that publishes their rows.
func startNode(t *testing.T, brokers, registry, topic string, formats []string) {
	t.Helper()
	url := devtest.Database(t)
	bin := t.TempDir()

	var rules strings.Builder
	conn, err := pgx.Connect(t.Context(), url)
	must(t, err)
	for _, format := range formats {
		_, err := conn.Exec(t.Context(), fmt.Sprintf(table, format))
		must(t, err)
		fmt.Fprintf(&rules, rule, format, topic+"-"+format)
	}
	must(t, conn.Close(t.Context()))

	tier.Claim(t, "binary kafkasync")
	build := exec.CommandContext(t.Context(), "go", "-C", "../..", "build", "-o", bin+"/", "./cmd/kafkasync")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building kafkasync: %v\n%s", err, out)
	}

	node, err := devstack.StartPrograms(t.Context(), devstack.ProgramsConfig{
		Name: "kafkasync", Names: []string{"kafkasync"}, Ports: 1,
		Ready: func(context.Context, []int) bool { return true },
		Lines: func(dir string, ports [][]int) ([][]string, error) {
			path := filepath.Join(dir, "kafkasync.yaml")
			text := fmt.Sprintf(file, topic, filepath.Join(dir, "data"), ports[0][0], brokers, registry, url) + rules.String()
			line := []string{filepath.Join(bin, "kafkasync"), "run", "-c", path}
			return [][]string{line}, os.WriteFile(path, []byte(text), 0o600)
		},
	})
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(node.All[0].Log())
		}
		must(t, node.Close())
	})
}

// readFirstTwo waits for a topic, and returns its first two values.
func readFirstTwo(t *testing.T, brokers, topic string) (values [][]byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	opts := tail.Options{Brokers: []string{brokers}, Topic: topic, FromBeginning: true, Limit: 2}
	for len(values) < 2 {
		values = nil
		err := tail.Run(ctx, opts, func(m kafkasync.Message) error {
			values = append(values, slices.Clone(m.Value))
			return nil
		})
		select {
		case <-ctx.Done():
			t.Fatalf("reading %s: %v", topic, err)
		case <-time.After(100 * time.Millisecond):
		}
	}
	return values
}

// deserialize reads a value with the deserializer of its format. By default each would first ask
// for /associations, which only Confluent's own registry has.
func deserialize(t *testing.T, registry, topic, format string, value []byte) map[string]any {
	t.Helper()
	client, err := schemaregistry.NewClient(schemaregistry.NewConfig(registry))
	must(t, err)

	row := map[string]any{}
	switch format {
	case "avro":
		cfg := avrov3.NewDeserializerConfig()
		cfg.SubjectNameStrategyType = serde.TopicNameStrategyType
		d, err := avrov3.NewDeserializer(client, serde.ValueSerde, cfg)
		must(t, err)
		must(t, d.DeserializeInto(topic, value, &row))

	case "protobuf":
		cfg := protobuf.NewDeserializerConfig()
		cfg.SubjectNameStrategyType = serde.TopicNameStrategyType
		d, err := protobuf.NewDeserializer(client, serde.ValueSerde, cfg)
		must(t, err)

		latest, err := client.GetLatestSchemaMetadata(topic + "-value")
		must(t, err)
		sources := protocompile.SourceAccessorFromMap(map[string]string{"row.proto": latest.Schema})
		compiler := protocompile.Compiler{
			Resolver: protocompile.WithStandardImports(&protocompile.SourceResolver{Accessor: sources}),
		}
		files, err := compiler.Compile(t.Context(), "row.proto")
		must(t, err)

		message := dynamicpb.NewMessage(files[0].Messages().Get(0))
		must(t, d.DeserializeInto(topic, value, message))
		message.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			row[string(f.Name())] = v.Interface()
			return true
		})

	default:
		cfg := jsonschema.NewDeserializerConfig()
		cfg.SubjectNameStrategyType = serde.TopicNameStrategyType
		cfg.EnableValidation = true
		d, err := jsonschema.NewDeserializer(client, serde.ValueSerde, cfg)
		must(t, err)

		var raw map[string]json.RawMessage // as float64, a large integer would lose digits
		must(t, d.DeserializeInto(topic, value, &raw))
		for name, text := range raw {
			if string(text) != "null" {
				row[name] = strings.Trim(string(text), `"`)
			}
		}
	}

	return row
}

// formatRow formats the fields that are not null.
func formatRow(row map[string]any) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(row)) {
		value := row[name]
		if union, ok := value.(map[string]any); ok {
			value = slices.Collect(maps.Values(union))[0]
		}
		switch v := value.(type) {
		case nil:
			continue
		case time.Time:
			value = v.Format("2006-01-02T15:04:05.999999")
		case *big.Rat:
			value = v.RatString()
		}
		parts = append(parts, fmt.Sprintf("%s=%v", name, value))
	}
	return strings.Join(parts, " ")
}
