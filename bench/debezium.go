package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// peerDebezium is the value of -peer for Debezium.
const peerDebezium = "debezium"

// debeziumWarmUp is how many rows Debezium publishes before it is measured, to warm up the JIT
// compiler.
const debeziumWarmUp = 200_000

const debeziumWorker = `
%s
listeners=http://%s
offset.storage.file.filename=%s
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

func (p *postgres) debeziumConfig() string {
	host, port, _ := net.SplitHostPort(p.server.Addr())
	return fmt.Sprintf(`
connector.class=io.debezium.connector.postgresql.PostgresConnector
database.hostname=%s
database.port=%s
database.user=postgres
database.dbname=%s
plugin.name=pgoutput
slot.name=%s
publication.name=%[4]s
publication.autocreate.mode=filtered
`, host, port, databaseName, replicationSlotName(peerDebezium))
}

func (m *mysql) debeziumConfig() string {
	host, port, _ := net.SplitHostPort(m.server.Addr())
	return fmt.Sprintf(`
connector.class=io.debezium.connector.mysql.MySqlConnector
database.hostname=%s
database.port=%s
database.user=root
database.server.id=4711
schema.history.internal=io.debezium.storage.file.history.FileSchemaHistory
schema.history.internal.file.filename=history
`, host, port)
}

// debeziumPublisher returns a publisher that runs Debezium in standalone Kafka Connect, with
// default or tuned settings. Its messages are JSON without schemas.
func (b *bench) debeziumPublisher(tuned bool) publisher {
	name, heap := "Debezium "+devstack.DebeziumVersion, "2g" // as in connect-standalone.sh
	if tuned {
		name, heap = name+", tuned", "1g"
	}
	return publisher{name, func(ctx context.Context) (*publisherRun, error) { return b.startDebezium(ctx, heap, tuned) }}
}

func (b *bench) startDebezium(ctx context.Context, heap string, tuned bool) (*publisherRun, error) {
	if err := errors.Join(b.db.vacuumOrRotateLog(ctx), b.db.endReplicationConns(ctx)); err != nil {
		return nil, err
	}
	table := b.db.labelsAndSampleHeaders().table
	p := &publisherRun{pipeline: peerDebezium, topic: "debezium." + table}
	if err := createTopic(ctx, b.admin, p.topic); err != nil {
		return nil, err
	}
	connector := fmt.Sprintf(debeziumConnector, table) + b.db.debeziumConfig()
	if tuned {
		connector += fmt.Sprintf(debeziumTuned, table)
	}
	cmd, err := b.debeziumCommand(ctx, heap, "bootstrap.servers="+b.kafka.Brokers(), connector)
	if err != nil {
		return nil, err
	}
	if p.Process, err = devstack.StartProcess("Debezium", cmd, filepath.Join(cmd.Dir, "log")); err != nil {
		return nil, err
	}
	p.end = func(ctx context.Context) error {
		return errors.Join(p.SignalAndWait(syscall.SIGKILL), b.db.removePipeline(ctx, p.pipeline))
	}
	if err := b.warmDebezium(ctx, p); err != nil {
		return nil, errors.Join(err, p.end(ctx))
	}
	return p, nil
}

// debeziumCommand writes the config files of a new Debezium instance, and returns its command.
func (b *bench) debeziumCommand(ctx context.Context, heap, kafka, connector string) (*exec.Cmd, error) {
	dir, err := os.MkdirTemp(b.dir, "debezium-")
	if err != nil {
		return nil, fmt.Errorf("creating a folder for Debezium: %w", err)
	}
	address, err := devstack.FreeAddress(ctx)
	if err != nil {
		return nil, err
	}
	for name, text := range map[string]string{
		"worker.properties":    fmt.Sprintf(debeziumWorker, kafka, address, filepath.Join(dir, "offsets")),
		"connector.properties": connector,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return nil, fmt.Errorf("configuring Debezium: %w", err)
		}
	}
	jars, err := devstack.DebeziumJarsDir()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "java", "-Xmx"+heap, "-cp", filepath.Join(jars, "*"), "org.apache.kafka.connect.cli.ConnectStandalone",
		"worker.properties", "connector.properties")
	cmd.Dir = dir
	return cmd, nil
}

// warmDebezium waits until Debezium has published some changes and is idle again.
func (b *bench) warmDebezium(ctx context.Context, p *publisherRun) error {
	began := time.Now()
	if _, err := b.awaitReplicationConn(ctx, p.pipeline, p.checkAlive); err != nil {
		return err
	}
	before, err := countTopicRecords(ctx, b.admin, p.topic)
	if err != nil {
		return err
	}
	last := before
	// Poll until a change has arrived in Kafka, and no more have followed for a second.
	err = pollEvery(ctx, time.Second, func() (bool, error) {
		now, err := countTopicRecords(ctx, b.admin, p.topic)
		if err == nil && now == before {
			err = b.db.commitDummyUpdate(ctx)
		}
		still := now > before && now == last
		last = now
		return still, errors.Join(err, p.checkAlive())
	})
	if err != nil {
		return fmt.Errorf("waiting for the first message of Debezium: %w", err)
	}
	b.progressf("Debezium was ready after %.1f s", time.Since(began).Seconds())
	n := min(b.o.rows, debeziumWarmUp)
	_, err = b.measureTimeToPublish(ctx, p, n, updateProductsSQL(fmt.Sprintf("WHERE id <= %d", n)))
	return err
}
