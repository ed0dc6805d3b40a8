package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// clusterRig holds the servers of partCluster.
type clusterRig struct {
	b      *bench
	kafka  *devstack.KafkaCluster
	admin  *kgo.Client
	db     database
	topics []string // of the tables t1, t2, ...
	lastID int      // no two rows have the same ID
}

func (r *clusterRig) start(ctx context.Context) (err error) {
	r.b.progressf("starting three brokers")
	r.kafka, err = devstack.StartKafkaCluster(ctx, devstack.KafkaConfig{
		Heap: "1g", Java: []string{"-XX:+UseParallelGC"},
		Settings: map[string]string{"log.message.timestamp.type": "LogAppendTime", "broker.session.timeout.ms": "30000"},
	})
	if err != nil {
		return err
	}
	if r.admin, err = kgo.NewClient(kgo.SeedBrokers(r.brokers()...)); err != nil {
		return fmt.Errorf("opening a client of Kafka: %w", err)
	}
	if r.db, err = databaseKinds()[r.b.o.source].start(ctx, true); err != nil {
		return err
	}
	err = r.db.exec(ctx, "CREATE TABLE numbers (n bigint PRIMARY KEY); INSERT INTO numbers VALUES (1)")
	for n := 1; n < r.b.o.statementRows && err == nil; n *= 2 {
		err = r.db.exec(ctx, fmt.Sprintf("INSERT INTO numbers SELECT n + %d FROM numbers WHERE n <= %d", n, r.b.o.statementRows-n))
	}
	return err
}

func (r *clusterRig) close(ctx context.Context) (err error) {
	if r.db != nil {
		err = r.db.close(ctx)
	}
	if r.admin != nil {
		r.admin.Close()
	}
	if r.kafka != nil {
		err = errors.Join(err, r.kafka.Close())
	}
	return err
}

func (r *clusterRig) brokers() []string { return strings.Split(r.kafka.Brokers(), ",") }

// schema returns the prefix of the tables' names, such as "public.".
func (r *clusterRig) schema() string {
	return strings.TrimSuffix(r.db.labelsAndSampleHeaders().table, "products")
}

// addTables creates tables and their topics until there are n. Both connectors use the same topics.
func (r *clusterRig) addTables(ctx context.Context, n int) error {
	for len(r.topics) < n {
		table := "t" + strconv.Itoa(len(r.topics)+1)
		name := "debezium." + r.schema() + table
		if err := errors.Join(r.db.exec(ctx, "CREATE TABLE "+table+" (id bigint PRIMARY KEY, name text)"), createTopic(ctx, r.admin, name)); err != nil {
			return err
		}
		r.topics = append(r.topics, name)
	}
	return nil
}

func (r *clusterRig) startKafkasync(ctx context.Context, delay time.Duration) (*publisherRun, error) {
	address, err := devstack.FreeAddress(ctx)
	if err != nil {
		return nil, err
	}
	dir, err := r.writeConfig(fmt.Sprintf("http: {listen: %q}", address), delay)
	if err != nil {
		return nil, err
	}
	cmd, err := r.nodeCommand(ctx, dir)
	if err != nil {
		return nil, err
	}
	return r.startConnector(ctx, ownProgram, cmd)
}

func (r *clusterRig) startDebezium(ctx context.Context) (*publisherRun, error) {
	cmd, err := r.debeziumCommand(ctx)
	if err != nil {
		return nil, err
	}
	return r.startConnector(ctx, peerDebezium, cmd)
}

// startConnector starts a program without state, and returns once it has published a change.
func (r *clusterRig) startConnector(ctx context.Context, program string, cmd *exec.Cmd) (run *publisherRun, err error) {
	if err := r.db.endReplicationConns(ctx); err != nil {
		return nil, err
	}
	before, err := countTopicRecords(ctx, r.admin, r.topics[0])
	if err != nil {
		return nil, err
	}
	run = &publisherRun{}
	if run.Process, err = devstack.StartProcess(program, cmd, filepath.Join(cmd.Dir, "log")); err != nil {
		return nil, err
	}
	run.end = func(ctx context.Context) error {
		return errors.Join(run.SignalAndWait(syscall.SIGKILL), r.db.removePipeline(ctx, program))
	}
	starting, cancel := context.WithTimeout(ctx, 5*stallTimeout)
	defer cancel()
	err = pollEvery(starting, 500*time.Millisecond, func() (bool, error) {
		r.lastID++
		now, err := countTopicRecords(ctx, r.admin, r.topics[0])
		return now > before, errors.Join(err, run.checkAlive(), r.db.exec(ctx, fmt.Sprintf("INSERT INTO t1 VALUES (%d, 'x')", r.lastID)))
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("waiting for the first message: %w\n%s", err, run.Tail(30)), run.end(ctx))
	}
	return run, nil
}

const clusterConfigText = `
name: cluster%d
%s
kafka: {brokers: ["%s"], config: {%s}}
pipelines:
  - {name: %s, source: %s, backfill: off, tables: [{match: "%st*", topic: "debezium.%[7]s{table}", delay: %s}]}
`

// writeConfig writes a config file into a new folder, and returns the folder. nodes is the YAML
// with the nodes' addresses.
func (r *clusterRig) writeConfig(nodes string, delay time.Duration) (dir string, err error) {
	brokers, security := r.kafka.Brokers(), ""
	if r.b.o.cluster.secure {
		brokers = r.kafka.SecureBrokers()
		security = fmt.Sprintf("security.protocol: SASL_SSL, ssl.ca.location: %q, sasl.mechanism: PLAIN, sasl.username: %s, sasl.password: %[2]s", r.kafka.CA(), devstack.KafkaUser)
	}
	text := fmt.Sprintf(clusterConfigText, r.lastID, nodes, strings.ReplaceAll(brokers, ",", `", "`), security, ownProgram, r.db.sourceConfig(), r.schema(), delay)

	dir, err = os.MkdirTemp(r.b.dir, "node-")
	if err != nil {
		return "", fmt.Errorf("creating a folder for kafkasync: %w", err)
	}
	return dir, os.WriteFile(filepath.Join(dir, "kafkasync.yaml"), []byte(text), 0o600)
}

func (r *clusterRig) nodeCommand(ctx context.Context, dir string, args ...string) (*exec.Cmd, error) {
	binary, err := filepath.Abs(r.b.binary)
	if err != nil {
		return nil, fmt.Errorf("locating kafkasync: %w", err)
	}

	cmd := exec.CommandContext(ctx, binary, append([]string{"run"}, args...)...)
	cmd.Dir = dir
	return cmd, nil
}

const debeziumSecurity = `
%[1]ssecurity.protocol=SASL_SSL
%[1]sssl.truststore.type=PEM
%[1]sssl.truststore.location=%[2]s
%[1]ssasl.mechanism=PLAIN
%[1]ssasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=%[3]q password=%[3]q;
`

func (r *clusterRig) debeziumCommand(ctx context.Context) (*exec.Cmd, error) {
	worker := "bootstrap.servers=" + r.kafka.Brokers()
	if r.b.o.cluster.secure {
		worker = "bootstrap.servers=" + r.kafka.SecureBrokers()
		for _, prefix := range []string{"", "producer."} {
			worker += fmt.Sprintf(debeziumSecurity, prefix, r.kafka.CA(), devstack.KafkaUser)
		}
	}
	tables := r.schema() + "t[0-9]+"
	// Java's producer allocates a whole batch for each partition, out of 32 MiB.
	connector := fmt.Sprintf(debeziumConnector+debeziumTuned, tables, tables) + "producer.override.batch.size=65536\n" + r.db.debeziumConfig()
	return r.b.debeziumCommand(ctx, "1g", worker, connector)
}
