package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

const (
	topic = "products"
	// delay is how long kafkasync waits before it sends each message a second time.
	delay = 5 * time.Second
)

// stack holds the demo's servers and kafkasync nodes.
type stack struct {
	kind   databaseKind
	db     database // the server, and the connection of the application
	kafka  *kfake.Cluster
	target target

	nodes  *devstack.Programs
	stores *devstack.Programs // the store process
	file   string             // the config file of all processes
	token  string             // http.token
}

func startStack(ctx context.Context, cfg Config, k databaseKind, t targetKind) (_ *stack, err error) {
	s := &stack{kind: k, token: rand.Text()}
	defer func() {
		if err != nil {
			err = errors.Join(s.addLogsToError(err), s.close())
		}
	}()

	if s.db, err = k.start(ctx, cfg.Rows); err != nil {
		return nil, err
	}
	if s.target, err = t.start(ctx); err != nil {
		return nil, err
	}

	// The embedded Kafka runs in this process, so it cannot outlive the demo, and listens only on
	// the loopback interface.
	if s.kafka, err = kfake.NewCluster(kfake.NumBrokers(1)); err != nil {
		return nil, fmt.Errorf("starting the embedded Kafka: %w", err)
	}

	if err := s.startNodes(ctx, cfg.Executable); err != nil {
		return nil, err
	}
	s.stores, err = devstack.StartPrograms(ctx, devstack.ProgramsConfig{
		Name:  "Stores",
		Names: []string{"stores"},
		Lines: func(string, [][]int) ([][]string, error) {
			return [][]string{{cfg.Executable, "stores", "-c", s.file}}, nil
		},
		// This process needs no readiness check, because the demo asks the nodes for the store's
		// progress.
		Ready: func(context.Context, []int) bool { return true },
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (s *stack) documentQuerySQL() string { return fmt.Sprintf(storeQuery, s.db.info().skus) }

func (s *stack) brokers() string { return strings.Join(s.kafka.ListenAddrs(), ",") }

// statusPageURL returns the address of a node's status page.
func statusPageURL(n *devstack.Program) string { return "http://" + n.Addr() + "/" }

// countTopicRecords returns how many records the topic has, according to Kafka.
func (s *stack) countTopicRecords() int {
	total := 0
	for _, p := range s.kafka.PartitionInfos(topic) {
		total += int(p.HighWatermark)
	}
	return total
}

// consume reads the topic from its beginning and records all messages in l. When ctx ends, it
// returns an error that wraps context.Cause(ctx).
func (s *stack) consume(ctx context.Context, l *messageLog) error {
	return tail.Run(ctx, tail.Options{Brokers: s.kafka.ListenAddrs(), Topic: topic, FromBeginning: true}, l.add)
}

// addLogsToError appends the last log lines of the nodes and of the store process to err.
func (s *stack) addLogsToError(err error) error {
	if s.nodes == nil {
		return err // if the nodes did not start, the error already contains their log
	}

	for _, n := range s.nodes.All {
		err = fmt.Errorf("%w\nthe end of the log of node %s:\n  %s", err, n.Name(), lastLines(n, 5))
	}
	if s.stores != nil {
		err = fmt.Errorf("%w\nthe end of the store process's log:\n  %s", err, lastLines(s.stores.All[0], 5))
	}
	return err
}

// close stops the kafkasync processes, and then the servers.
func (s *stack) close() error {
	var errs []error
	for _, programs := range []*devstack.Programs{s.stores, s.nodes} {
		if programs != nil {
			errs = append(errs, programs.Close())
		}
	}

	if s.target != nil {
		errs = append(errs, s.target.Close())
	}
	if s.kafka != nil {
		s.kafka.Close()
	}
	if s.db != nil {
		errs = append(errs, s.db.close())
	}
	return errors.Join(errs...)
}

// startNodes starts a cluster: a process for each node, all with the same configuration file.
func (s *stack) startNodes(ctx context.Context, executable string) (err error) {
	names := []string{"a", "b", "c"}
	s.nodes, err = devstack.StartPrograms(ctx, devstack.ProgramsConfig{
		Name:  "Nodes",
		Names: names,
		Ports: 2,
		Lines: func(dir string, ports [][]int) ([][]string, error) {
			s.file = filepath.Join(dir, "kafkasync.yaml")

			var lines [][]string
			for _, name := range names {
				lines = append(lines, []string{"/usr/bin/env", "KAFKASYNC_NODE=" + name, executable, "run", "-c", s.file})
			}
			return lines, s.writeConfig(dir, names, ports)
		},
		Ready: isNodeReady,
	})
	return err
}

// writeConfig writes the nodes' config file. It configures a typical cluster, with the demo's
// addresses and directories.
func (s *stack) writeConfig(dir string, names []string, ports [][]int) error {
	lines := []string{
		"data_dir: " + strconv.Quote(filepath.Join(dir, "data")),
		"http: {token: " + s.token + "}   # the store process needs the token to report to the nodes",
		"cluster:",
		"  nodes:",
	}
	for i, p := range ports {
		lines = append(lines, fmt.Sprintf("    - {id: %s, raft: %q, http: %q}", names[i], loopbackHostPort(p[1]), loopbackHostPort(p[0])))
	}

	db := s.db.info()
	lines = append(lines,
		"kafka:",
		"  brokers: ["+strconv.Quote(s.brokers())+"]",
		"pipelines:",
		"  - name: shop",
		"    source:",
	)
	for _, line := range db.source {
		lines = append(lines, "      "+line)
	}

	lines = append(lines,
		"    backfill_rate: max   # instead of 20000 rows a second, to keep the demo short",
		"    tables:",
		"      - match: "+db.schema+".variants",
		"        publish: false",
		"        touches: [{"+db.schema+".products: {id: product_id}}]",
		"      - match: "+db.schema+".categories",
		"        publish: false",
		"        touches: [{"+db.schema+`.products: {where: "category_id = $id", changed: [name]}}]`,
		"      - match: "+db.schema+".*",
		"        delay: "+delay.String()+"   # instead of 5m, so that delay messages arrive during the demo",
		"stores:",
		"  - name: "+storeName,
		"    table: "+db.schema+".products",
		"    query: |",
		"      "+strings.ReplaceAll(s.documentQuerySQL(), "\n", "\n      "),
		"    "+s.target.info().line,
		"",
	)

	if err := os.WriteFile(s.file, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		return fmt.Errorf("writing the nodes' configuration: %w", err)
	}
	return nil
}

func loopbackHostPort(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// isNodeReady reports whether a node is part of the cluster. The pipeline may not run yet.
func isNodeReady(ctx context.Context, ports []int) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	return sendJSONRequest(ctx, http.MethodGet, "http://"+loopbackHostPort(ports[0])+"/readyz", http.NoBody, nil) == nil
}
