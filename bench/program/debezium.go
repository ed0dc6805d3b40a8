package program

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// The other programs that can be measured, as the flag -peer names them.
const (
	Debezium = "debezium"
	PGSync   = "pgsync"
)

const debeziumWorker = `
%s
listeners=http://%s
offset.storage.file.filename=offsets
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
key.converter.schemas.enable=false
value.converter.schemas.enable=false
`

const debeziumConnector = `
name=debezium
topic.prefix=debezium
table.include.list=%s
snapshot.mode=no_data
`

// debeziumTuned holds the settings for small messages, large batches and a short poll interval. %s
// is the table.
const debeziumTuned = `
column.include.list=%s.id
transforms=unwrap
transforms.unwrap.type=io.debezium.transforms.ExtractNewRecordState
max.batch.size=20480
max.queue.size=81920
poll.interval.ms=20
producer.override.batch.size=1000000
producer.override.linger.ms=5
`

// DebeziumConfig holds the settings of Debezium that differ between the benchmarks.
type DebeziumConfig struct {
	Tables string // a regular expression
	Tuned  bool

	Worker, Connector string // further properties, which override the others
}

// NewDebezium configures Debezium in standalone Kafka Connect. Its messages are JSON without
// schemas.
func NewDebezium(ctx context.Context, parent string, c DebeziumConfig) (*Program, error) {
	jars, err := devstack.DebeziumJarsDir()
	if err != nil {
		return nil, err
	}
	address, err := devstack.FreeAddress(ctx)
	if err != nil {
		return nil, err
	}

	heap := "-Xmx2g" // as in connect-standalone.sh
	connector := fmt.Sprintf(debeziumConnector, c.Tables)
	if c.Tuned {
		heap = "-Xmx1g"
		connector += fmt.Sprintf(debeziumTuned, c.Tables)
	}

	p, err := New("java", parent, map[string]string{
		"worker.properties":    fmt.Sprintf(debeziumWorker, c.Worker, address),
		"connector.properties": connector + c.Connector,
	})
	if err != nil {
		return nil, err
	}

	const main = "org.apache.kafka.connect.cli.ConnectStandalone"
	p.Args = []string{heap, "-cp", filepath.Join(jars, "*"), main, "worker.properties", "connector.properties"}
	return p, nil
}
